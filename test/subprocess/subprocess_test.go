package subprocess_test

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
	"testing"

	"github.com/musterhq/muster/test/subprocess"
)

func TestMain(m *testing.M) {
	if !subprocess.RunRole(map[string]subprocess.Role{"echo": echo, "waiter": waitForSignal}) {
		m.Run()
	}
}

// echo returns each string that it receives.
func echo(in *json.Decoder, out *json.Encoder) error {
	for {
		var message string
		if err := in.Decode(&message); err == io.EOF {
			return out.Encode("end of input")
		} else if err != nil {
			return err
		}
		if message == "fail" {
			return errors.New("failed as requested")
		}
		if err := out.Encode(message); err != nil {
			return err
		}
	}
}

func waitForSignal(_ *json.Decoder, out *json.Encoder) error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	if err := out.Encode("waiting"); err != nil {
		return err
	}
	<-signals
	return out.Encode("terminated")
}

func receive(t *testing.T, p *subprocess.Process, want string) {
	t.Helper()
	var got string
	if err := p.Receive(&got); err != nil || got != want {
		t.Fatalf("received %q (%v), want %q", got, err, want)
	}
}

func TestProcessStop(t *testing.T) {
	p := subprocess.Start(t, "echo")
	if err := p.Send("hello"); err != nil {
		t.Fatal(err)
	}
	receive(t, p, "hello")
	if err := p.Stop(); err != nil {
		t.Errorf("Stop: %v", err)
	}
	receive(t, p, "end of input")
	if err := p.Receive(new(string)); !errors.Is(err, io.EOF) {
		t.Errorf("Receive after the exit: %v, want io.EOF", err)
	}
}

func TestProcessStopReturnsFailure(t *testing.T) {
	p := subprocess.Start(t, "echo", "GOTRACEBACK=none")
	if err := p.Send("fail"); err != nil {
		t.Fatal(err)
	}
	if err := p.Stop(); err == nil {
		t.Error("Stop returned no error for a role that failed")
	}
}

func TestProcessSignals(t *testing.T) {
	p := subprocess.Start(t, "waiter")
	receive(t, p, "waiting")
	if err := p.Terminate(); err != nil {
		t.Errorf("Terminate: %v", err)
	}
	receive(t, p, "terminated")

	p = subprocess.Start(t, "waiter")
	receive(t, p, "waiting")
	p.Kill()
	if err := p.Receive(new(string)); !errors.Is(err, io.EOF) {
		t.Errorf("Receive after Kill: %v, want io.EOF", err)
	}
}
