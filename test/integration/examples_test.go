package integration

import (
	"context"
	"errors"
	"fmt"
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

	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

// example is a running program from the folder examples.
type example struct {
	t       *testing.T
	command *exec.Cmd
	log     string // path of the standard error
}

func buildExample(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := testcluster.Build(t.Context(), "./examples/"+name, path, ""); err != nil {
		t.Fatal(err)
	}
	return path
}

func startExample(t *testing.T, path string, env []string, args ...string) *example {
	t.Helper()
	log, err := os.CreateTemp(t.TempDir(), "log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	e := &example{t: t, command: exec.CommandContext(t.Context(), path, args...), log: log.Name()}
	e.command.Env, e.command.Stderr = append(os.Environ(), env...), log
	e.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := e.command.Start(); err != nil {
		t.Fatal(err)
	}
	return e
}

func (e *example) readLog() string {
	b, err := os.ReadFile(e.log)
	if err != nil {
		e.t.Fatal(err)
	}
	return string(b)
}

func (e *example) stop() {
	e.t.Helper()
	if err := errors.Join(e.command.Process.Signal(syscall.SIGTERM), e.command.Wait()); err != nil {
		e.t.Fatalf("%s: %v\n%s", e.command, err, e.readLog())
	}
}

// The example shop must serve all customers while instances of payments are replaced.
func TestShopExample(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	registryFlag := "-muster=" + strings.Join(c.URLs(), ",")
	payments, address := buildExample(t, "payments"), testcluster.FreeAddress(t)
	collector := otlp.Start(t)
	withGRPC := append(collector.Env(), "OTEL_EXPORTER_OTLP_PROTOCOL=grpc")
	shop := startExample(t, buildExample(t, "shop"), withGRPC, registryFlag, "-listen="+address)
	chargedBy := map[string]bool{}
	buy := func(ctx context.Context) error {
		response, err := testcluster.Do(ctx, http.MethodPost, "http://"+address+"/buy", "")
		if err != nil || response.Status != http.StatusOK {
			return fmt.Errorf("%d %s, error %w", response.Status, response.Body, err)
		}
		var receipt struct {
			By string `json:"charged_by"`
		}
		err = response.Decode(&receipt)
		chargedBy[receipt.By] = true
		return err
	}
	current := startExample(t, payments, collector.Env(), registryFlag)
	waitFor(t, buy)
	for range 3 {
		next := startExample(t, payments, collector.Env(), registryFlag)
		waitFor(t, func(context.Context) error {
			if log := next.readLog(); !strings.Contains(log, "payments serves") {
				return fmt.Errorf("payments does not serve: %s", log)
			}
			return nil
		})
		for n := range 20 {
			if n == 10 {
				current.stop()
			}
			if err := buy(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		current = next
	}
	shop.stop()
	current.stop()
	charges := slices.DeleteFunc(collector.Spans(), func(s otlp.Span) bool { return s.Service != "payments" || s.Kind != "server" })
	if len(chargedBy) < 3 || len(charges) < 40 {
		t.Errorf("%d instances of payments exported %d spans, want at least 3 and 40", len(chargedBy), len(charges))
	}
	requireTraces(t, collector.Spans(), charges)
}

// requireTraces checks that each span of payments belongs to a call of the shop, and this call to a request of a customer.
func requireTraces(t *testing.T, all, payments []otlp.Span) {
	t.Helper()
	byID := map[string]otlp.Span{}
	for _, s := range all {
		byID[s.ID] = s
	}
	for _, charge := range payments {
		call := byID[charge.ParentID]
		request := byID[call.ParentID]
		if call.Service != "shop" || call.Kind != "client" || request.Kind != "server" ||
			charge.TraceID != call.TraceID || call.TraceID != request.TraceID ||
			call.Attributes["server.address"] != "payments" || call.Attributes["network.peer.port"] == "" {
			t.Fatalf("incomplete trace:\n%+v\n%+v\n%+v", request, call, charge)
		}
	}
}

// readmeCommand is a command in README.md with its output there.
type readmeCommand struct{ line, output string }

// readmeCommands returns the lines after a prompt in the console blocks.
func readmeCommands(t *testing.T) (commands []readmeCommand) {
	t.Helper()
	text, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)```console\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		for line := range strings.Lines(block[1]) {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				commands = append(commands, readmeCommand{line: strings.TrimSpace(command)})
			} else {
				commands[len(commands)-1].output += line
			}
		}
	}
	if len(commands) < 10 {
		t.Fatalf("README.md has only %d commands, want at least 10", len(commands))
	}
	return commands
}

// plainRead matches the commands of README.md that may miss the write before them. A script, unlike a person, can be faster than
// a follower.
var plainRead = regexp.MustCompile(`^curl -s \S+/v1/services/\w+$|^muster watch `)

// awaitWrites is a command that waits until the running nodes have applied all acknowledged writes.
const awaitWrites = "curl -s 'http://127.0.0.1:{7300,7310,7320}/v1/services?consistency=linearizable' >/dev/null\n"

// TestReadme runs the commands of README.md in one shell, with the cluster of scripts/cluster.sh.
func TestReadme(t *testing.T) {
	commands := readmeCommands(t)
	dir, replacePorts := startClusterScript(t)
	var script strings.Builder
	for n, c := range commands {
		if plainRead.MatchString(c.line) {
			script.WriteString(replacePorts.Replace(awaitWrites))
		}
		fmt.Fprintf(&script, "echo '@@@ %d'\n%s\n", n, strings.ReplaceAll(replacePorts.Replace(c.line), "/tmp/muster", dir))
	}
	shell := exec.CommandContext(t.Context(), "bash", "-c", strings.ReplaceAll(script.String(), "bin/muster", "muster"))
	shell.Env = append(os.Environ(), "PATH="+filepath.Dir(testcluster.Binary(t))+":"+os.Getenv("PATH"))
	demoPort := testcluster.FreePorts(t, 0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23)
	shell.Env = append(shell.Env, "MUSTER_HTTP_PORT="+strconv.Itoa(demoPort))
	output, err := shell.CombinedOutput()
	if err != nil {
		t.Error(err)
	}
	outputs := strings.Split(string(output), "@@@ ")[1:]
	for n, c := range commands {
		if _, got, _ := strings.Cut(outputs[n], "\n"); normalize(got) != normalize(c.output) {
			t.Errorf("%s\nprints\n%s\nbut README.md shows\n%s", c.line, got, c.output)
		}
	}
}

// normalize removes what is different in each run: the indexes, the times and the widths of columns.
func normalize(output string) string {
	output = regexp.MustCompile(`("\w*index"|"incarnation"):\d+`).ReplaceAllString(output, "$1:N")
	output = regexp.MustCompile(`"status_since":"[^"]+"`).ReplaceAllString(output, `"status_since":T`)
	return strings.Join(strings.Fields(output), " ")
}

// startClusterScript starts scripts/cluster.sh with free ports. It returns its directory and a replacer for the usual ports.
func startClusterScript(t *testing.T) (dir string, ports *strings.Replacer) {
	t.Helper()
	dir = t.TempDir()
	first := testcluster.FreePorts(t, 0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23)
	script := exec.CommandContext(context.Background(), "../../scripts/cluster.sh", dir)
	script.Env = append(os.Environ(), "MUSTER="+testcluster.Binary(t), "MUSTER_PORT="+strconv.Itoa(first))
	script.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := script.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = script.Process.Signal(syscall.SIGTERM)
		_ = script.Wait()
	})
	var replacements []string
	for offset := 0; offset <= 20; offset += 10 {
		port := strconv.Itoa(first + offset)
		replacements = append(replacements, strconv.Itoa(7300+offset), port)
		waitFor(t, func(ctx context.Context) error {
			response, err := testcluster.Get(ctx, "http://127.0.0.1:"+port+"/readyz")
			if err == nil && response.Status != http.StatusOK {
				err = fmt.Errorf("not ready: %s", response.Body)
			}
			return err
		})
	}
	return dir, strings.NewReplacer(replacements...)
}
