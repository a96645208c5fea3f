package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

// runningDemo is muster demo without a terminal.
type runningDemo struct {
	example
	keys io.Writer
	port int
	temp string // its TMPDIR
}

func startDemo(t *testing.T, env ...string) *runningDemo {
	t.Helper()
	output, err := os.CreateTemp(t.TempDir(), "output")
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	d := &runningDemo{port: testutil.FreePorts(t, 0, 1, 2, 3, 8, 10, 11, 12, 13, 20, 21, 22, 23), temp: t.TempDir()}
	d.t, d.log = t, output.Name()
	d.command = exec.CommandContext(t.Context(), testcluster.Binary(t), "demo", "--http-port", strconv.Itoa(d.port))
	d.command.Env = append(os.Environ(), "TMPDIR="+d.temp, "MUSTER_NONVOTER=true") // The nodes must ignore the setting.
	// These are left from 'muster dev --secure'.
	d.command.Env = append(d.command.Env, "MUSTER_TOKEN_FILE=missing.token", "MUSTER_CA_FILE=missing.crt")
	d.command.Env = append(d.command.Env, env...)
	d.command.Stdout, d.command.Stderr = output, output
	d.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	d.keys, err = d.command.StdinPipe()
	if err := errors.Join(err, d.command.Start()); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *runningDemo) url() string { return fmt.Sprintf("http://127.0.0.1:%d", d.port) }

// press sends keys until the output matches a regular expression.
func (d *runningDemo) press(keys, want string) {
	d.t.Helper()
	waitFor(d.t, func(context.Context) error {
		output := d.readLog()
		if regexp.MustCompile(want).MatchString(output) {
			return nil
		}
		_, _ = io.WriteString(d.keys, keys) // It fails after q.
		return fmt.Errorf("the output does not match %q:\n%s", want, output)
	})
}

func (d *runningDemo) waitForStatus(id string, want registry.Status) (found *registry.Instance) {
	d.t.Helper()
	waitFor(d.t, func(ctx context.Context) error {
		response, err := call(ctx, d.url(), apiclient.Discover("payments", apiclient.Query{Status: registry.StatusAny}))
		for _, i := range response.Body.Instances {
			if i.ID == id && i.Status == want {
				found = i
				return nil
			}
		}
		return errors.Join(fmt.Errorf("%s is not %s", id, want), err)
	})
	return found
}

// checkCleanup returns an error if a file or a process of the demo is left.
func (d *runningDemo) checkCleanup(context.Context) error {
	left, _ := filepath.Glob(d.temp + "/*")
	processes, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range processes {
		if line, _ := os.ReadFile(path); strings.Contains(string(line), d.temp) {
			left = append(left, string(line))
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("the demo has left %q", left)
	}
	return nil
}

func TestDemoLosesNoCall(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	d.press("", d.url()+"/ui/")
	d.press("t", `(?s)Trace \w{32}.*orders +orders-\d.*payments +payments-\d`)
	d.press("p", `Paused payments-\d`)
	paused := regexp.MustCompile(`Paused (payments-\d)`).FindStringSubmatch(d.readLog())[1]
	d.press("t", `(?s)Paused payments-\d.*storefront.*░ +no response.* try 2`)
	d.waitForStatus(paused, registry.Unhealthy)
	d.press("k", `(?s)Killed leader.*is the new leader.*quorum requires two`)
	d.press("r", "is back")
	if i := d.waitForStatus(paused, registry.Healthy); i.Zone == "" || i.Metadata["version"] == "" {
		t.Errorf("got the instance %+v, want one with a zone and a version", i)
	}
	d.press("q", `Stopped after \d+ calls; 0 failed`)
	if err := errors.Join(d.command.Wait(), d.checkCleanup(t.Context())); err != nil {
		t.Errorf("%v\n%s", err, d.readLog())
	}
}

func TestDemoExportsEachServiceUnderItsName(t *testing.T) {
	t.Parallel()
	collector := otlp.Start(t)
	d := startDemo(t, append(collector.Env(), "OTEL_SERVICE_NAME=registry")...)
	waitFor(t, func(context.Context) error {
		seen := map[string]bool{}
		for _, s := range collector.Spans() {
			seen[s.Service] = true
		}
		want := strings.Fields("catalog email fraud inventory ledger orders payments registry storefront")
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
			return fmt.Errorf("got spans of %q, want %q", got, want)
		}
		return nil
	})
	d.checkFailingInstance()
	d.press("b", "step 1 of 2")
	d.waitForStatus("payments-11", registry.Healthy)
	d.press("q", "Stopped after")
	if err := d.command.Wait(); err != nil {
		t.Errorf("%v\n%s", err, d.readLog())
	}
}

// checkFailingInstance lets an instance fail and repairs it.
// It is not a test of its own, which would need another demo.
func (d *runningDemo) checkFailingInstance() {
	d.t.Helper()
	const failing = `(payments-\d) is now failing`
	d.press("f", failing)
	id := regexp.MustCompile(failing).FindStringSubmatch(d.readLog())[1]
	port := d.waitForStatus(id, registry.Healthy).Port
	wantStatus := func(path string, want int) {
		r, err := testcluster.Do(d.t.Context(), http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d%s", port, path), "")
		if err != nil || r.Status != want {
			d.t.Errorf("GET %s of %s: status %d, error %v, want %d", path, id, r.Status, err, want)
		}
	}
	wantStatus("/", http.StatusInternalServerError)
	wantStatus("/health", http.StatusOK)
	d.press("r", "Repaired "+id)
	wantStatus("/", http.StatusOK)
}

func TestDemoCleansUpAfterSignal(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		d := startDemo(t)
		waitFor(t, func(ctx context.Context) error {
			_, err := testcluster.NodeStatus(ctx, d.url())
			return err
		})
		if output, err := muster(t, "demo", "--http-port", strconv.Itoa(d.port)); !strings.Contains(output,
			"already listening") {
			t.Errorf("a second demo with the same ports printed %q, error %v, want that a process already listens",
				output, err)
		}
		if err := d.command.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		if err := d.command.Wait(); err != nil && signal != syscall.SIGKILL {
			t.Errorf("%v: %v\n%s", signal, err, d.readLog())
		}
		waitFor(t, d.checkCleanup)
	}
}
