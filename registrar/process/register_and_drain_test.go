package process

import (
	"context"
	"errors"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/registry"
)

// runWithClosedPort runs a shell script that never listens. It fails the test if the script is registered.
func runWithClosedPort(t *testing.T, script string) error {
	s := clienttest.NewServer()
	defer s.Close()
	return Run(t.Context(), exec.Command("sh", "-c", script), Config{
		Client:      s.Client(),
		Instance:    registry.Instance{Service: "web", Address: "127.0.0.1", Port: 1},
		WatchPort:   true,
		CheckAccess: func() error { return nil },
		SetAddress:  func(context.Context, *registry.Instance) error { return nil },
		Observe: func(context.Context, *client.Registration) {
			t.Error("registered, want no registration while the port is closed")
		},
		CheckAddress: func(string) error { return nil },
		OnReady:      func() { t.Error("ready while the port is closed") },
		OnRetry:      func(error) {},
		OnError:      func(err error) { t.Errorf("got %v, want no error", err) },
	})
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
