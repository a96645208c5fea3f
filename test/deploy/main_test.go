package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	timeout      = 5 * time.Minute
	pollInterval = 200 * time.Millisecond
)

// noContainers is why this process can't start containers, or nil.
var noContainers error

func TestMain(m *testing.M) {
	switch {
	case os.Geteuid() != 0:
		noContainers = errors.New("only root can start a container as another user")
	case testutil.RaceDetector:
		noContainers = errors.New("with the race detector, muster needs libraries that the containers lack")
	default:
		noContainers = testcluster.EnterNamespace()
	}
	testcluster.RunTests(m)
}

// require skips the test after an error that says what this machine lacks.
func require(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		testutil.SkipUnavailable(t, "%v", err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// await fails the test unless check returns nil within the timeout.
func await(t *testing.T, check func() error) {
	t.Helper()
	testutil.Eventually(t, timeout, func() error {
		err := check()
		if err != nil {
			time.Sleep(pollInterval) // leaves the CPUs to the other processes
		}
		return err
	})
}

// repeat calls f with pauses until ctx ends.
func repeat(ctx context.Context, f func()) {
	for f(); concurrent.Sleep(ctx, pollInterval); {
		f()
	}
}

// shell runs commands in a temporary directory that contains deploy/, like a clone.
type shell struct {
	dir string
	env []string
}

func newShell(t *testing.T) *shell {
	t.Helper()
	deploy, err := filepath.Abs("../../deploy")
	must(t, err)
	dir := t.TempDir()
	must(t, os.Symlink(deploy, filepath.Join(dir, "deploy")))
	return &shell{dir: dir, env: []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH")}}
}

func (s *shell) execute(ctx context.Context, script string, stdout, stderr io.Writer) error {
	// Pdeathsig kills the process when this thread ends, so no container may take the thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	c := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	c.Dir, c.Env, c.Stdout, c.Stderr, c.WaitDelay = s.dir, s.env, stdout, stderr, time.Second
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c.Run()
}

// try returns the standard output of a script. The error has the other output.
func (s *shell) try(ctx context.Context, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var stdout, stderr strings.Builder
	if err := s.execute(ctx, script, &stdout, &stderr); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, &stderr)
	}
	return stdout.String(), nil
}

func (s *shell) run(t *testing.T, script string) string {
	t.Helper()
	output, err := s.try(t.Context(), script)
	must(t, err)
	return output
}

// write creates a file and its directories.
func (s *shell) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(s.dir, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(content), 0o644))
}

// wantError fails the test unless a script fails with an error that contains a string.
func (s *shell) wantError(t *testing.T, script, want string) {
	t.Helper()
	if _, err := s.try(t.Context(), script); err == nil ||
		!strings.Contains(strings.TrimPrefix(err.Error(), script), want) {
		t.Errorf("%s: got %v, want an error with %q", script, err, want)
	}
}

// awaitOutput waits until the output of a script contains a string.
func (s *shell) awaitOutput(t *testing.T, script, want string) {
	t.Helper()
	await(t, func() error {
		output, err := s.try(t.Context(), script)
		if err == nil && !strings.Contains(output, want) {
			err = fmt.Errorf("%s printed %q, want %q", script, output, want)
		}
		return err
	})
}

// daemon is a process that must not exit by itself.
type daemon struct {
	output testutil.LogBuffer
	kill   func()
}

// start runs a process until it is killed or the test ends.
func (s *shell) start(t *testing.T, line string) *daemon {
	t.Helper()
	d := &daemon{}
	d.kill = sync.OnceFunc(concurrent.Start(context.WithoutCancel(t.Context()), func(ctx context.Context) {
		if err := s.execute(ctx, "exec "+line, &d.output, &d.output); ctx.Err() == nil {
			output := d.output.String()
			t.Errorf("%s has exited: %v\n%s", line, err, output[max(0, len(output)-2000):])
		}
	}))
	t.Cleanup(d.kill)
	return d
}

// guide returns the first block of shell commands after a heading in the guide for Kubernetes.
func guide(t *testing.T, heading string) string {
	t.Helper()
	return codeBlock(t, "kubernetes.md", heading, "sh")
}

// codeBlock returns the first block in a language after a heading of a guide.
func codeBlock(t *testing.T, file, heading, language string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/guides/" + file)
	must(t, err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	_, block, _ := strings.Cut(section, "```"+language+"\n")
	code, _, found := strings.Cut(block, "```")
	if !found {
		t.Fatalf("%s has no block of %s under %q", file, language, heading)
	}
	return code
}
