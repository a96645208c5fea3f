package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar/process/systemd"
)

// Slow: without a registry, muster run waits 5 s before it reports readiness, and it has a real child process.
func TestServerAndRunNotifySystemd(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "notify")
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	wantMessage := func(want string) {
		t.Helper()
		_ = socket.SetReadDeadline(time.Now().Add(20 * time.Second))
		message := make([]byte, 4096)
		for {
			n, _, err := socket.ReadFrom(message)
			got := string(message[:max(n, 0)])
			if got == want {
				return
			}
			if !strings.HasPrefix(got, "STATUS=not ready: ") {
				t.Fatalf("got %q, %v, want %q", got, err, want)
			}
		}
	}

	startNode, _ := startStubs(newStubServer())
	environ := func() []string { return []string{"NOTIFY_SOCKET=" + path} }
	command := startCLI(t, program{environ: environ, startNode: startNode}, serverLine(t))
	wantMessage("READY=1\nSTATUS=ready")
	command.stop(exitOK)
	wantMessage("STOPPING=1\nSTATUS=stopping")

	up, down := serveCluster(t), unusedAddress(t)
	for n, addr := range []string{up + " --address 127.0.0.1", down, down + " --address 127.0.0.1"} {
		script, exit := exitOnRequest(t)
		command = startCLI(t, program{environ: environ},
			"run web --id w --port 1 --watch-port=false --addr "+addr+" -- sh -c", script)
		wantMessage("READY=1\nSTATUS=ready")
		if n == 0 && findInstance(t, up, "web", "w") == nil {
			t.Error("the start is complete before the registration")
		}
		exit()
		command.wantStatus(exitOK)
	}
}

func TestSystemdLearnsOfReadinessOnlyWhenNodeIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ready := func() error {
			switch time.Since(start) / time.Hour {
			case 0:
				return errors.New("no leader\nREADY=1")
			case 1:
				return nil
			default:
				return errors.New(strings.Repeat("x", 5000))
			}
		}
		var got []string
		send := func(message string) error {
			got = append(got, time.Since(start).String()+" "+message)
			return nil
		}
		var log buffer
		stop := runReporter(t, ready, send, &log)
		time.Sleep(3 * time.Hour)
		stop()

		want := []string{
			"0s STATUS=no leader; READY=1",
			"1h0m0s READY=1\nSTATUS=ready",
			"2h0m0s STATUS=" + strings.Repeat("x", 1000),
			"3h0m0s STOPPING=1\nSTATUS=stopping",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("messages (-want +got):\n%s", diff)
		}
	})
}

func TestMessageToSystemdIsRetriedUntilItArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		send := func(string) error {
			if tries++; tries <= 3 {
				return os.ErrDeadlineExceeded
			}
			return nil
		}
		var log buffer
		stop := runReporter(t, func() error { return nil }, send, &log)
		time.Sleep(time.Minute)
		stop()
		if warnings := strings.Count(log.String(), "level=WARN"); tries != 5 || warnings != 1 {
			t.Errorf("%d tries and %d warnings, want 4 tries of READY=1, 1 of STOPPING=1, and 1 warning",
				tries, warnings)
		}
	})
}

func runReporter(t *testing.T, ready func() error, send func(string) error, log *buffer) (stop func()) {
	return concurrent.Start(t.Context(), func(ctx context.Context) {
		systemd.Report(ctx, ready, send, slog.New(slog.NewTextHandler(log, nil)))
	})
}
