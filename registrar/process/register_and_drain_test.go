package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture has the configuration of the instance w1 of web, whose port is closed.
type fixture struct {
	Config
	t      *testing.T
	server *clienttest.Server
	ready  chan struct{}
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, server: clienttest.NewServer(), ready: make(chan struct{})}
	t.Cleanup(f.server.Close)
	api, err := apiclient.NewWith(apiclient.Options{Addresses: []string{f.server.URL}})
	must(t, err)
	t.Cleanup(api.Close)
	f.Config = Config{
		Client:      f.server.Client(),
		API:         api,
		Instance:    registry.Instance{Service: "web", ID: "w1", Address: "127.0.0.1", Port: 1},
		Drain:       time.Minute,
		CheckAccess: func() error { return nil },
		SetAddress:  func(context.Context, *registry.Instance) error { return nil },
		Observe:     func(ctx context.Context, _ *client.Registration) { <-ctx.Done() },
		OnReady:     func() { close(f.ready) },
		OnRetry:     func(error) {},
		OnError:     func(err error) { t.Errorf("got %v, want no error", err) },
	}
	return f
}

func (f *fixture) awaitReady() {
	f.t.Helper()
	select {
	case <-f.ready:
	case <-time.After(time.Minute):
		f.t.Fatal("not ready")
	}
}

func (f *fixture) awaitInstances(want int) {
	f.t.Helper()
	testutil.Eventually(f.t, time.Minute, func() error {
		if got := len(f.server.Instances("web")); got != want {
			return fmt.Errorf("%d instances, want %d", got, want)
		}
		return nil
	})
}

// runShell runs a shell until it is ready. finish lets it run a script, and returns the result of [Run].
func (f *fixture) runShell() (finish func(script string) error) {
	shell := exec.Command("sh")
	input, err := shell.StdinPipe()
	must(f.t, err)
	result := make(chan error, 1)
	go func() { result <- Run(f.t.Context(), shell, f.Config) }()
	f.awaitReady()
	return func(script string) error {
		fmt.Fprintln(input, script)
		return <-result
	}
}

func TestHistoryTellsACrashFromAStop(t *testing.T) {
	for script, want := range map[string]string{
		"exit 0":     "exited: status 0",
		"exit 3":     "exited: status 3",
		"kill -9 $$": "exited: killed by SIGKILL",
		"kill $PPID": "deregistered: ",
	} {
		f := newFixture(t)
		_ = f.runShell()(script)
		history, err := apiclient.Do(t.Context(), f.API, apiclient.GetHistory("web", "w1", apiclient.Query{}))
		must(t, err)
		if cause := history.Body.Transitions[0].Cause; cause.Rule+": "+cause.Evidence != want {
			t.Errorf("%s: got %+v, want %q", script, cause, want)
		}
	}
}

func TestShutdownDelayHoldsTheSignalBackWhileTheChildRuns(t *testing.T) {
	f := newFixture(t)
	f.ShutdownDelay = time.Hour
	finish := f.runShell()
	must(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	f.awaitInstances(0)
	must(t, finish("sleep 0.3; exit 0"))
}

func TestInstanceFollowsTheAddressOfTheMachine(t *testing.T) {
	const unreachable = "127.0.0.3"
	for _, id := range []string{"", "w1"} {
		f := newFixture(t)
		f.Instance.ID = id
		f.OnError = func(err error) { t.Log(err) }
		f.CheckForwarder = func(_ context.Context, address string) error {
			if address == unreachable {
				return syscall.ECONNREFUSED
			}
			return nil
		}
		changes := make(chan string, 1)
		f.WatchAddress = func(ctx context.Context, _ string) (string, error) {
			select {
			case next := <-changes:
				return next, nil
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}
		finish := f.runShell()

		changes <- unreachable
		f.awaitInstances(0)
		changes <- "127.0.0.2"
		f.awaitInstances(1)
		if got := f.server.Instances("web")[0].Address; got != "127.0.0.2" {
			t.Errorf("id %q: got the address %s, want 127.0.0.2", id, got)
		}
		must(t, finish("exit 0"))
		f.awaitInstances(0)
	}
}

// runWithClosedPort runs a shell script that never listens. It fails the test if the script is registered.
func runWithClosedPort(t *testing.T, script string) error {
	f := newFixture(t)
	f.WatchPort = true
	f.Observe = func(context.Context, *client.Registration) {
		t.Error("registered, want no registration while the port is closed")
	}
	return Run(t.Context(), exec.Command("sh", "-c", script), f.Config)
}

func TestRunDoesNotRegisterBeforeChildListens(t *testing.T) {
	if err := runWithClosedPort(t, "sleep 0.3"); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}

func TestRunInheritsIgnoredSignals(t *testing.T) {
	signal.Ignore(syscall.SIGHUP) // as nohup does
	defer signal.Reset(syscall.SIGHUP)
	err := runWithClosedPort(t, "kill -HUP $$; exit 5")
	if exit, ok := errors.AsType[*ExitError](err); !ok || exit.Status != 5 {
		t.Errorf("got %v, want exit status 5", err)
	}
}
