package integration

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// The command run must keep its child process registered, and deregister it before it passes SIGTERM on.
func TestRunCommand(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 1)
	node := c.Nodes[0].HTTP
	run := exec.CommandContext(t.Context(), testcluster.Binary(t), "run", "leased", "--addr", node,
		"--port", "8080", "--id", "a", "--ttl", "2s", "--watch-port=false", "--drain", "30s",
		"--", "sh", "-c",
		`trap '"$0" discover leased --addr "$1" || echo stopped; exit 5' TERM; while :; do sleep 0.05; done`,
		testcluster.Binary(t), node)
	var stdout strings.Builder
	run.Stdout = &stdout
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	waitForStatus(t, c.Nodes, "leased", "a", registry.Healthy)
	time.Sleep(4 * time.Second) // Without heartbeats, the lease expires.
	if status := instanceStatus(t, node, "leased", "a"); status != registry.Healthy {
		t.Errorf("while the process runs, the instance is %s, want healthy", status)
	}
	if err := run.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_ = run.Wait()
	if status := run.ProcessState.ExitCode(); status != 5 || stdout.String() != "stopped\n" {
		t.Errorf("exit status %d, output %q, want 5 and stopped", status, stdout.String())
	}
	if status := instanceStatus(t, node, "leased", "a"); status != "" {
		t.Errorf("after the process has exited, the instance is %s, want that it is deregistered", status)
	}

	// hashicorp/raft has a global metrics sink, which the binary must connect.
	if metrics := get(t, node+api.PathMetrics).Body; !strings.Contains(string(metrics),
		"muster_raft_commit_duration_seconds") {
		t.Errorf("there are no metrics of Raft:\n%s", metrics)
	}
}

// The Go runtime has its own reaction to most of these signals.
func TestRunEndsBySignalOfItsChild(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{
		syscall.SIGTERM, syscall.SIGKILL, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGSEGV, syscall.SIGUSR1,
		syscall.SIGPIPE,
	} {
		script := fmt.Sprintf(
			`ulimit -c unlimited; exec "$0" run web --port 1 --addr 127.0.0.1:1 -- sh -c 'ulimit -c 0; kill -%d $$'`, s)
		run := exec.CommandContext(t.Context(), "sh", "-c", script, testcluster.Binary(t))
		run.Dir = t.TempDir()
		output, err := run.CombinedOutput()
		status := run.ProcessState.Sys().(syscall.WaitStatus)
		if status.Signal() != s || status.CoreDump() || strings.Contains(string(output), "goroutine") {
			t.Errorf("got %v, want the signal %q without a dump\n%s", err, s, output)
		}
	}
}

// A cluster must continue when the reader of its log exits, and stop gracefully when its terminal is closed.
func TestDevWithoutReaderAndTerminal(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("NOT RUN: these tests run under nohup, so the process would ignore SIGHUP too")
	}
	t.Parallel()
	reader, stderr, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	dev := exec.CommandContext(t.Context(), testcluster.Binary(t), "dev", "--nodes", "1", "--http-port", "0",
		"--log-level", "debug")
	temporary := t.TempDir()
	dev.Env = append(os.Environ(), "TMPDIR="+temporary)
	dev.Stderr = stderr
	stdout, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	_ = stderr.Close()
	go func() {
		_, _ = io.CopyN(io.Discard, reader, 1000)
		_ = reader.Close()
	}()
	var node string
	for lines := bufio.NewScanner(stdout); node == "" && lines.Scan(); {
		if fields := strings.Fields(lines.Text()); len(fields) == 2 && fields[0] == "n1" {
			node = fields[1]
		}
	}
	for range 3 { // Each request is logged.
		get(t, node+api.PathHealthz)
	}
	if err := dev.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := dev.Wait(); err != nil {
		t.Error(err)
	}
	if files, err := os.ReadDir(temporary); err != nil || len(files) > 0 {
		t.Errorf("left behind: %v %v, want no files", files, err)
	}
}
