package main

import (
	"errors"
	"fmt"
	"net"
	nethttp "net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// Slow: muster run polls a real port, which opens and closes twice.
func TestRunListsProcessWhileItsPortIsOpen(t *testing.T) {
	t.Parallel()
	s := clienttest.NewServer()
	defer s.Close()
	addr, address := s.URL, testutil.FreeAddress(t)
	_, port, _ := net.SplitHostPort(address)
	number, _ := strconv.Atoi(port)
	registerKilledProcess(t, s, number)
	wait, exit := exitOnRequest(t)
	c := start(t, addr, "run web --port "+port+" --id w1 -- sh -c", "echo started; "+wait+"; exit 7")
	wantStatus := func(want registry.Status) {
		t.Helper()
		eventually(t, func() error {
			if all := s.Instances("web"); len(all) != 1 || all[0].Status != want {
				return fmt.Errorf("got %+v, want %s", all, want)
			}
			return nil
		})
	}
	for range 2 {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		wantStatus(registry.Healthy)
		_ = l.Close()
		wantStatus(registry.Unhealthy)
	}
	if i := findInstance(t, addr, "web", "w1"); i.Address != "127.0.0.1" || i.Lease == nil {
		t.Errorf("registered at %s with the lease %v, want 127.0.0.1 and a lease", i.Address, i.Lease)
	}
	c.stdout.waitForAll(t, "started\n")
	exit()
	c.wantStatus(7)
	waitForInstance(t, addr, "web", "w1", false)
}

// registerKilledProcess leaves web w1 as a process does that reports its closed port and is killed.
// It does not use the SDK, which would register the instance again after its successor has gone.
func registerKilledProcess(t *testing.T, s *clienttest.Server, port int) {
	t.Helper()
	s.Register(registry.Instance{
		Service:        "web",
		ID:             "w1",
		Address:        "127.0.0.1",
		Port:           port,
		Lease:          &registry.Lease{TTL: registry.Duration(time.Minute)},
		RegistrationID: "killed",
	})
	client, err := apiclient.New(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	report := api.HealthReport{
		Status:         registry.Unhealthy,
		Output:         "any report of the earlier process",
		RegistrationID: "killed",
	}
	if _, err := apiclient.Do(t.Context(), client, apiclient.ReportHealth("web", "w1", report)); err != nil {
		t.Fatal(err)
	}
}

func TestRunHoldsANewVersionUntilItsVerdict(t *testing.T) {
	t.Parallel()
	addr, readyURL, application := serveCluster(t), unusedAddress(t), listen(t)
	run(t, addr, "register web --id old --address 127.0.0.1 --port 1 --meta version=1").wantSuccess()
	run(t, addr, "rollout enable web").wantSuccess()
	wantProbe := func(want int) {
		t.Helper()
		eventually(t, func() error {
			response, err := nethttp.Get(readyURL)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if response.StatusCode != want {
				return fmt.Errorf("the readiness probe got %s, want %d", response.Status, want)
			}
			return nil
		})
	}

	command := start(t, addr, fmt.Sprintf("run web --address 127.0.0.1 --port %d --meta version=2 --ready-addr %s",
		application.Addr().(*net.TCPAddr).Port, strings.TrimPrefix(readyURL, "http://")))
	command.stderr.waitFor(t, "'muster rollout status web 2'")
	wantProbe(nethttp.StatusServiceUnavailable)
	run(t, addr, "rollout abort web 2").wantSuccess()
	command.stderr.waitFor(t, "'muster rollout retry web 2'")
	wantProbe(nethttp.StatusServiceUnavailable)
	run(t, addr, "rollout promote web 2").wantSuccess()
	wantProbe(nethttp.StatusOK)
	_ = application.Close()
	wantProbe(nethttp.StatusServiceUnavailable)
	command.stop(exitOK)
}

func TestRunWithoutCluster(t *testing.T) {
	wait, exit := exitOnRequest(t)
	c := start(t, "127.0.0.1:1", "run web --port 8000 -- sh -c", "echo done; "+wait+"; exit 3")
	c.stderr.waitFor(t, "retrying")
	exit()
	c.wantStatus(3)
	c.stdout.waitForAll(t, "done\n")
	if text := c.stderr.String(); strings.Contains(text, "level=WARN") {
		t.Errorf("got a warning of the SDK, want that only the command reports the outage:\n%s", text)
	}
}

func TestRunReportsATakeoverOnce(t *testing.T) {
	t.Parallel()
	s := clienttest.NewServer()
	defer s.Close()
	address := testutil.FreeAddress(t)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	port := l.Addr().(*net.TCPAddr).Port
	c := start(t, s.URL, fmt.Sprintf("run web --port %d --id w1 --ttl 1s", port))
	c.stderr.waitFor(t, "registered web w1")

	registerKilledProcess(t, s, port)
	c.stderr.waitFor(t, "the application keeps running")
	if text := c.stderr.String(); strings.Contains(text, "level=WARN") {
		t.Errorf("got a warning of the SDK, want that only the command reports the takeover:\n%s", text)
	}
}

func TestRunExitStatus(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "run web --port 8000 -- sh -c", "kill -9 $$").want(128+9, "")
	run(t, addr, "run web --port 8000 -- /no/such/command").wantError(127, "/no/such/command")
	notExecutable := writeConfig(t)
	t.Setenv("PATH", filepath.Dir(notExecutable))
	for command, status := range map[string]int{
		"missing": 127, notExecutable: 126, filepath.Base(notExecutable): 126, "/": 126,
	} {
		run(t, addr, "run web --port 8000 --", command).wantError(status, command)
	}
	run(t, addr, "run web --port 70000 -- echo started").wantError(exitUsage, "port")
}

// An instance that stays registered after its process has exited would never get heartbeats again.
func TestRunDeregistersAfterInterruptedRegistration(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	for _, flags := range []string{"", "--id w1"} {
		slow, delayed := newSlowProxy(t, addr)
		wait, exit := exitOnRequest(t)
		c := start(t, slow, "run web --address 127.0.0.1 --watch-port=false --port 8000 "+flags+" -- sh -c", wait)
		eventually(t, func() error {
			if !delayed.Load() {
				return errors.New("the registration has not started")
			}
			return nil
		})
		exit()
		c.wantStatus(exitOK)
	}
	time.Sleep(500 * time.Millisecond) // A late registration would arrive in this time.
	for _, id := range []string{"w1", "127.0.0.1:8000"} {
		if findInstance(t, addr, "web", id) != nil {
			t.Errorf("%s is still registered", id)
		}
	}
}

func TestRunDeregistersIfOneNodeDoesNotRespond(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	stalled := newProxy(t, addr, func(_ nethttp.ResponseWriter, r *nethttp.Request) bool {
		if r.Method != nethttp.MethodDelete {
			return false
		}
		<-r.Context().Done()
		return true
	})
	run(t, stalled+","+addr, "run web --address 127.0.0.1 --watch-port=false --port 8000 --id w1 -- sleep 0.5").
		want(exitOK, "")
	if findInstance(t, addr, "web", "w1") != nil {
		t.Error("still registered")
	}
}

func TestApplicationInheritsNoToken(t *testing.T) {
	t.Setenv("MUSTER_TOKEN", "secret")
	t.Setenv("MUSTER_OF_THE_APPLICATION", "kept")
	run(t, serveInstances(t), "run job -- sh -c", "echo ${MUSTER_TOKEN-unset} $MUSTER_OF_THE_APPLICATION").
		want(exitOK, "unset kept\n")
}

func TestHelpOfRunFitsOnTwoScreens(t *testing.T) {
	const columns, rows = 120, 42
	var help strings.Builder
	root := newTree()
	root.SetOut(&help)
	root.SetArgs([]string{"run", "--help"})
	must(t, root.Execute())
	used := 0
	for line := range strings.Lines(help.String()) {
		used += max(1, (len(line)-1+columns-1)/columns)
	}
	if used < rows || used > 2*rows {
		t.Errorf("the help takes %d rows of %d columns, want two screens of %d:\n%s", used, columns, rows, &help)
	}
}
