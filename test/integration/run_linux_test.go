package integration

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/proctree"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// scriptUnderRun is a shell script under muster run.
type scriptUnderRun struct {
	*exec.Cmd
	t      *testing.T
	output *os.File
	lines  *bufio.Scanner
}

// prepareScript returns a command that has not started. Its registry is down.
func prepareScript(t *testing.T, script string) *scriptUnderRun {
	output, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = output.Close() })
	run := exec.CommandContext(t.Context(), testcluster.Binary(t),
		"run", "web", "--port", "1", "--addr", "127.0.0.1:1", "--", "sh", "-c", script)
	run.Stdout = stdout
	return &scriptUnderRun{Cmd: run, t: t, output: output, lines: bufio.NewScanner(output)}
}

// start returns when the script has printed "ready".
func (s *scriptUnderRun) start() {
	s.t.Helper()
	if err := s.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = s.Wait() })
	_ = s.Stdout.(*os.File).Close()
	s.wantLine("ready")
}

// wantLine expects the next line of the script, or with "" that all writers have exited.
func (s *scriptUnderRun) wantLine(want string) {
	s.t.Helper()
	_ = s.output.SetReadDeadline(time.Now().Add(30 * time.Second))
	s.lines.Scan()
	if s.lines.Text() != want || s.lines.Err() != nil {
		s.t.Fatalf("got %q, %v; want %q", s.lines.Text(), s.lines.Err(), want)
	}
}

func (s *scriptUnderRun) signal(signal syscall.Signal) {
	s.t.Helper()
	if err := s.Process.Signal(signal); err != nil {
		s.t.Fatal(err)
	}
}

// The shell stands for a wrapper such as npm, and sleep for the server that has the port.
func TestApplicationEndsWithAKilledRun(t *testing.T) {
	t.Parallel()
	const busy = "while :; do sleep 0.01; done"
	const wrapper = "trap 'echo running' USR1; sleep 60 & echo ready; " + busy
	_, terminal := openTerminal(t)
	for _, c := range []struct {
		signal   syscall.Signal
		script   string
		terminal *os.File
	}{
		{syscall.SIGKILL, "trap '' TERM; " + wrapper, nil},
		{syscall.SIGTERM, wrapper, nil}, // The shell does not forward it.
		{syscall.SIGKILL, `trap '' TERM HUP; trap 'echo running; exec sleep 60' USR1; echo ready; ` + busy, terminal},
	} {
		run := prepareScript(t, c.script)
		run.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // A supervisor has no terminal.
		if c.terminal != nil {
			run.useTerminal(c.terminal)
		}
		run.start()
		run.signal(syscall.SIGUSR1) // It is forwarded when muster run has finished starting the script.
		run.wantLine("running")
		run.signal(c.signal)
		run.wantLine("")
	}
}

func (s *scriptUnderRun) useTerminal(terminal *os.File) {
	s.Stdin = terminal
	s.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
}

// openTerminal returns both ends of a pseudoterminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = keyboard.Close() })
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = terminal.Close() })
	return keyboard, terminal
}

func TestEachSignalReachesTheApplicationOnceInATerminal(t *testing.T) {
	t.Parallel()
	keyboard, terminal := openTerminal(t)
	run := prepareScript(t, `for s in INT QUIT USR1; do trap "echo $s" $s; done
		echo ready; while :; do read -r _; done`)
	run.useTerminal(terminal)
	run.start()

	// A shell may notice a signal only at its next command, so lines keep it busy.
	go func() {
		for ticks := time.Tick(10 * time.Millisecond); t.Context().Err() == nil; <-ticks {
			_, _ = keyboard.WriteString("\n")
		}
	}()
	// Signals are forwarded in order, so a duplicate would arrive before SIGUSR1.
	wantOnce := func(name string) {
		t.Helper()
		run.wantLine(name)
		run.signal(syscall.SIGUSR1)
		run.wantLine("USR1")
	}
	for range 3 {
		for key, name := range map[string]string{"\x03": "INT", "\x1c": "QUIT"} {
			// The application handles the key first. Otherwise the kernel could merge its signal with a duplicate.
			before := proctree.Of(run.Process.Pid)
			run.signal(syscall.SIGSTOP)
			_, _ = keyboard.WriteString(key)
			run.wantLine(name)
			run.signal(syscall.SIGCONT)
			// SIGUSR1 could overtake a pending signal, so wait until the witness has been replaced.
			testutil.Eventually(t, 30*time.Second, func() error {
				if slices.Equal(proctree.Of(run.Process.Pid), before) {
					return errors.New("muster run has not handled the signal")
				}
				return nil
			})
			run.signal(syscall.SIGUSR1)
			run.wantLine("USR1")
		}
		run.signal(syscall.SIGINT)
		wantOnce("INT")
		run.signal(syscall.SIGQUIT)
		wantOnce("QUIT")
	}
}

// The users need no accounts.
const (
	shopUser     = 61001
	strangerUser = 61002
)

func TestProxyWithAnIdentityAdmitsOnlyItsOwnUsers(t *testing.T) {
	if os.Geteuid() != 0 {
		testutil.SkipUnavailable(t, "only root can switch users")
	}
	testutil.RequireTools(t, "curl", "setpriv")
	t.Parallel()
	node := testcluster.StartProcess(t, testcluster.Secure)
	token := testcluster.CreateToken(t, node.HTTP, "shop", auth.Permissions{Identity: []string{"shop"}})

	// The other users must be able to read these files.
	public, err := os.MkdirTemp("", "muster-users")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(public) })
	prepare := exec.CommandContext(t.Context(), "sh", "-c", `install -m 755 "$1" "$0/muster" && chmod 755 "$0" &&
		install -m 644 "$2" "$0"`, public, testcluster.Binary(t), filepath.Join(node.PKI, "ca.crt"))
	if output, err := prepare.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	as := func(uid int, command ...string) []string {
		id := strconv.Itoa(uid)
		return append([]string{"setpriv", "--reuid", id, "--regid", id, "--clear-groups"}, command...)
	}
	application := []string{"sh", "-c", "echo ready; exec cat"}
	for name, c := range map[string]struct {
		runAs    int
		flags    string
		command  []string
		admitted map[int]bool
	}{
		"ordinary user": {shopUser, "--identity", application, map[int]bool{0: true, shopUser: true}},
		"root":          {0, "--identity", application, map[int]bool{0: true}},
		"root switches": {0, "--identity", as(shopUser, application...), map[int]bool{0: true, shopUser: true}},
		"no identity":   {shopUser, "", application, map[int]bool{0: true, shopUser: true, strangerUser: true}},
	} {
		t.Run(name, func(t *testing.T) {
			address := testutil.FreeAddress(t)
			const format = "%s/muster run shop --addr %s --ca-file %[1]s/ca.crt --proxy --proxy-listen %[3]s %s --"
			line := fmt.Sprintf(format, public, node.HTTP, address, c.flags)
			args := as(c.runAs, append(strings.Fields(line), c.command...)...)
			run := prepareScript(t, "")
			run.Path, _ = exec.LookPath(args[0])
			run.Args = args
			run.Env = append(os.Environ(), "MUSTER_TOKEN="+token.Secret)
			input, err := run.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			defer input.Close()
			run.start()

			for _, uid := range []int{0, shopUser, strangerUser} {
				args := as(uid, "curl", "-qsf", "--noproxy", "*", "http://"+address+"/metrics")
				err := exec.CommandContext(t.Context(), args[0], args[1:]...).Run()
				if got := err == nil; got != c.admitted[uid] {
					t.Errorf("user %d: got %v, want admitted=%t", uid, err, c.admitted[uid])
				}
			}
		})
	}
}
