package interop

import (
	"fmt"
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

// In a network namespace, the fixed ports of the examples are free, and no program can reach another machine.
func TestMain(m *testing.M) {
	if err := testcluster.EnterNamespace(); err != nil {
		panic(err)
	}
	testcluster.RunTests(m)
}

// command returns a command that is killed with all its children when the test ends. The program does not see itself as root,
// so it does not try to change its user.
func command(t *testing.T, program string, args ...string) *exec.Cmd {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Fatalf("%v; make interop installs it", err)
	}
	unshare := []string{"--map-user=65534", "--map-group=65534", "--pid", "--mount-proc", "--kill-child", program}
	c := exec.CommandContext(t.Context(), "unshare", append(unshare, args...)...)
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c
}

// start runs a program in a temporary folder until the test ends. If the test fails, it logs the program's output.
func start(t *testing.T, program string, args ...string) {
	t.Helper()
	var output testutil.LogBuffer
	c := command(t, program, args...)
	c.Dir, c.Stdout, c.Stderr = t.TempDir(), &output, &output
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.Wait()
		if t.Failed() {
			t.Logf("output of %s:\n%s", program, &output)
		}
	})
}

// startDev starts muster dev at its default ports, so tests that call it can't run in parallel.
func startDev(t *testing.T) {
	t.Helper()
	start(t, testcluster.Binary(t), "dev", "--nodes", "1", "--data-dir", "data", "--log-level", "info")
	testcluster.AwaitWrites(t, devAPI)
}

// await waits until observe returns what is wanted.
func await(t *testing.T, when, want string, observe func() string) {
	t.Helper()
	testutil.Eventually(t, timeout, func() error {
		if got := observe(); got != want {
			time.Sleep(100 * time.Millisecond) // leaves the processors to the programs
			return fmt.Errorf("%s: got %q, want %q", when, got, want)
		}
		return nil
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
