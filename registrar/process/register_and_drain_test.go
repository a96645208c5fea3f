package process

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"reflect"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/sdnotify"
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
	requests, err := apiclient.NewWith(apiclient.Options{Addresses: []string{f.server.URL}})
	must(t, err)
	t.Cleanup(requests.Close)
	f.Config = Config{
		Client:      f.server.Client(),
		API:         requests,
		Instance:    registry.Instance{Service: "web", ID: "w1", Address: "127.0.0.1", Port: 1},
		Drain:       time.Minute,
		CheckAccess: func() error { return nil },
		SetAddress:  func(context.Context, *registry.Instance) error { return nil },
		Observe:     func(ctx context.Context, _ *client.Registration) { <-ctx.Done() },
		Readiness:   &lifecycle.Reporter{Notify: f.notify, Log: func(string) {}},
		OnRetry:     func(error) {},
		OnError:     func(err error) { t.Errorf("got %v, want no error", err) },
	}
	return f
}

func (f *fixture) notify(message string) {
	if message == sdnotify.Ready {
		close(f.ready)
	}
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
	finish = f.startShell()
	f.awaitReady()
	return finish
}

// startShell is like runShell, but does not wait.
func (f *fixture) startShell() (finish func(script string) error) {
	shell := exec.Command("sh")
	input, err := shell.StdinPipe()
	must(f.t, err)
	result := make(chan error, 1)
	go func() { result <- Run(f.t.Context(), shell, f.Config) }()
	return func(script string) error {
		fmt.Fprintln(input, script)
		return <-result
	}
}

// transitions returns those of the service web, the newest first.
func (f *fixture) transitions() []api.Transition {
	f.t.Helper()
	list, err := apiclient.Do(f.t.Context(), f.API, apiclient.GetTransitions(apiclient.TransitionQuery{Service: "web"}))
	must(f.t, err)
	return list.Body.Transitions
}

// wantNewest checks the rule of the newest transition, and its exit, which may be nil.
func (f *fixture) wantNewest(rule string, exit *registry.Exit) *api.InstanceChange {
	f.t.Helper()
	all := f.transitions()
	if len(all) == 0 {
		f.t.Fatalf("the history is empty, want %s", rule)
	}
	newest := all[0].Instance
	var got *registry.Exit
	if newest.Exit != nil {
		got = &newest.Exit.Exit
	}
	if newest.Cause != rule || !reflect.DeepEqual(got, exit) {
		f.t.Fatalf("got %s with the exit %+v, want %s with %+v", newest.Cause, got, rule, exit)
	}
	return newest
}

func TestHistoryTellsACrashFromAStop(t *testing.T) {
	for _, c := range []struct {
		script, rule string
		exit         *registry.Exit
	}{
		{"exit 0", "exited", &registry.Exit{}},
		{"exit 3", "exited", &registry.Exit{Status: 3}},
		{"kill -9 $$", "exited", &registry.Exit{Signal: "SIGKILL"}},
		{"kill $PPID", "deregistered", nil},
	} {
		f := newFixture(t)
		_ = f.runShell()(c.script)
		f.wantNewest(c.rule, c.exit)
	}
}

func TestExitBeforeThePortOpensIsAFailedStart(t *testing.T) {
	for name, c := range map[string]struct {
		command []string
		want    registry.Exit
	}{
		"success":        {[]string{"sh", "-c", "exit 0"}, registry.Exit{}},
		"failure":        {[]string{"sh", "-c", "exit 3"}, registry.Exit{Status: 3}},
		"signal":         {[]string{"sh", "-c", "kill -9 $$"}, registry.Exit{Signal: "SIGKILL"}},
		"missing":        {[]string{filepath.Join(t.TempDir(), "missing")}, registry.Exit{Status: 127}},
		"not executable": {[]string{os.DevNull}, registry.Exit{Status: 126}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.WatchPort = true
			f.Instance = registry.Instance{Service: "web", Port: 1, Metadata: map[string]string{"version": "2"}}
			f.SetAddress = func(_ context.Context, i *registry.Instance) error {
				i.Address = "127.0.0.1"
				return nil
			}
			const runs = 3
			for range runs {
				_ = Run(t.Context(), exec.Command(c.command[0], c.command[1:]...), f.Config)
			}
			got := f.wantNewest("start_failed", &c.want)
			if got.ID != "127.0.0.1:1" || got.Address != "127.0.0.1" || got.Version != "2" {
				t.Errorf("got %+v, want the default ID, the address and version 2", got)
			}
			if records := len(f.transitions()); records != 1 || got.Exit.Count != runs {
				t.Errorf("got %d records and %d exits, want one record of %d exits", records, got.Exit.Count, runs)
			}
		})
	}
}

func TestExitBeforeTheFirstCheckIsAFailedStart(t *testing.T) {
	f := newFixture(t)
	f.Instance.Checks = []registry.Check{{Name: "load", Type: registry.CheckTCP}}
	f.Instance.Metadata = map[string]string{"version": "2"}
	const runs = 3
	for range runs {
		finish := f.startShell()
		f.awaitInstances(1) // The response to the registration may still be on its way.
		_ = finish("exit 3")
	}
	got := f.wantNewest("start_failed", &registry.Exit{Status: 3})
	if got.From != "unknown" || got.To != "absent" || got.Version != "2" || got.Exit.Count != runs {
		t.Errorf("got %+v with %+v, want %d exits of version 2 with an unknown status", got, got.Exit, runs)
	}
	if all := f.transitions(); len(all) != 2 {
		t.Errorf("got %+v, want the first registration and the crash loop", all)
	}
}

func TestStopBeforeThePortOpensRecordsNothing(t *testing.T) {
	f := newFixture(t)
	f.WatchPort = true
	_ = f.startShell()("kill $PPID")
	if all := f.transitions(); len(all) != 0 {
		t.Errorf("got %+v, want no record", all)
	}
}

func TestSilentRegistryDelaysAFailedStartOnlyByTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, err := apiclient.NewWith(apiclient.Options{Addresses: []string{"node:7300"}, Transport: silence{}})
		must(t, err)
		defer silent.Close()
		var reported error
		c := Config{
			API:        silent,
			Instance:   registry.Instance{Service: "web", Address: "127.0.0.1", Port: 1},
			SetAddress: func(context.Context, *registry.Instance) error { return nil },
			OnError:    func(err error) { reported = err },
		}
		k := keeper{Config: c}
		start := time.Now()
		k.reportFailedStart(t.Context(), &registry.Exit{Status: 3})
		if took := time.Since(start); took > failedStartTimeout || reported == nil {
			t.Errorf("took %s and reported %v, want an error within %s", took, reported, failedStartTimeout)
		}
	})
}

// silence is a registry that never responds.
type silence struct{}

func (silence) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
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
		f.CheckForwarder = func(_ context.Context, i *registry.Instance) error {
			if i.Address == unreachable {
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
