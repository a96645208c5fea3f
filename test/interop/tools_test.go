package interop

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	timeout = time.Minute
	devAPI  = "http://127.0.0.1:7300"
)

// In a network namespace, the fixed ports of the examples are free, and no tool can reach another machine.
func TestMain(m *testing.M) {
	if err := testcluster.EnterNamespace(); err != nil {
		panic(err)
	}
	testcluster.RunTests(m)
}

func requireTool(t testing.TB, tool string) {
	t.Helper()
	if _, err := exec.LookPath(tool); err != nil {
		t.Fatalf("%v; make interop installs it", err)
	}
}

// command returns a command that is killed with all its children when the test ends. The tool does not see itself as
// root, so it does not try to change its user.
func command(t *testing.T, tool string, args ...string) *exec.Cmd {
	t.Helper()
	requireTool(t, tool)
	unshare := []string{"--map-user=65534", "--map-group=65534", "--pid", "--mount-proc", "--kill-child", tool}
	c := exec.CommandContext(t.Context(), "unshare", append(unshare, args...)...)
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c
}

// start runs a tool in a temporary directory until the test ends. If the test fails, it logs the tool's output.
func start(t *testing.T, tool string, args ...string) {
	t.Helper()
	var output testutil.LogBuffer
	c := command(t, tool, args...)
	c.Dir, c.Stdout, c.Stderr = t.TempDir(), &output, &output
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.Wait()
		if t.Failed() {
			t.Logf("output of %s:\n%s", tool, &output)
		}
	})
}

// process is a running tool that a test can signal and measure.
// That is not possible with [start], whose child process is unshare.
type process struct {
	t       testing.TB
	command *exec.Cmd
	exited  chan struct{}
	output  *testutil.LogBuffer
}

// startProcess is like [start], with more environment variables.
// The tool is the first process of a PID namespace, so its children end with it.
func startProcess(t testing.TB, env []string, tool string, args ...string) *process {
	t.Helper()
	requireTool(t, tool)
	var output testutil.LogBuffer
	c := exec.CommandContext(t.Context(), tool, args...)
	c.Dir, c.Env, c.Stdout, c.Stderr = t.TempDir(), append(os.Environ(), env...), &output, &output
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWPID}
	must(t, c.Start())
	p := &process{t: t, command: c, exited: make(chan struct{}), output: &output}
	go func() {
		_ = c.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		<-p.exited
		if t.Failed() {
			t.Logf("output of %s:\n%s", c, &output)
		}
	})
	return p
}

func (p *process) terminate() {
	p.t.Helper()
	must(p.t, p.command.Process.Signal(syscall.SIGTERM))
}

func (p *process) kill() {
	p.t.Helper()
	must(p.t, p.command.Process.Kill())
	<-p.exited
}

// awaitExit fails the test unless the process exits with status 0.
func (p *process) awaitExit() {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(timeout):
		p.t.Fatalf("%s is still running after %v", p.command, timeout)
	}
	if state := p.command.ProcessState; !state.Success() {
		p.t.Fatalf("%s: %s, want exit status 0", p.command, state)
	}
}

// startDev starts muster dev at its default ports, so tests that call it can't run in parallel.
func startDev(t *testing.T) {
	t.Helper()
	start(t, testcluster.Binary(t), "dev", "--nodes", "1", "--data-dir", "data", "--log-level", "info")
	// A node serves a linearizable read a moment before it is ready for other reads.
	await(t, "at the start of muster dev", "200", func() string {
		response, _ := testcluster.Get(t.Context(), devAPI+"/readyz")
		return fmt.Sprint(response.Status)
	})
}

// await waits until observe returns what is wanted.
func await(t *testing.T, when, want string, observe func() string) {
	t.Helper()
	testutil.Eventually(t, timeout, func() error {
		if got := observe(); got != want {
			time.Sleep(100 * time.Millisecond) // leaves the CPUs to the other processes
			return fmt.Errorf("%s: got %q, want %q", when, got, want)
		}
		return nil
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
