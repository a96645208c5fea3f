package process

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

// signaledShell is an application that prints the name of each signal. The test has its port.
type signaledShell struct {
	*fixture
	port   *net.TCPListener
	input  io.Writer
	output *bufio.Scanner
	result chan error
}

func startSignaledShell(t *testing.T, stop StopSignal) *signaledShell {
	s := &signaledShell{fixture: newFixture(t), result: make(chan error, 1)}
	var err error
	s.port, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { _ = s.port.Close() })
	s.Instance.Port = s.port.Addr().(*net.TCPAddr).Port
	s.WatchPort = true
	s.StopSignal = stop

	shell := exec.Command("sh", "-c", `for s in QUIT TERM USR1 WINCH; do trap "echo $s" $s; done
		echo started; until read -r status; do :; done; exit "$status"`)
	s.input, err = shell.StdinPipe()
	must(t, err)
	output, err := shell.StdoutPipe()
	must(t, err)
	s.output = bufio.NewScanner(output)
	go func() { s.result <- Run(t.Context(), shell, s.Config) }()
	s.output.Scan()
	s.awaitReady()
	return s
}

func (s *signaledShell) accept() {
	for conn, err := s.port.Accept(); err == nil; conn, err = s.port.Accept() {
		_ = conn.Close()
	}
}

// signal sends a signal to Run, and checks how many instances are left when the application gets it.
func (s *signaledShell) signal(signal syscall.Signal, wantInstances int) {
	s.t.Helper()
	must(s.t, syscall.Kill(os.Getpid(), signal))
	s.output.Scan()
	if got := len(s.server.Instances("web")); got != wantInstances {
		s.t.Errorf("%d instances when the application got %s, want %d", got, s.output.Text(), wantInstances)
	}
}

func (s *signaledShell) fail() {
	fmt.Fprintln(s.input, 3)
	if err := <-s.result; exitOf(err).Status != 3 {
		s.t.Errorf("got %v, want exit status 3", err)
	}
}

func TestOnlyStopSignalsDrain(t *testing.T) {
	s := startSignaledShell(t, StopSignal(syscall.SIGWINCH))
	s.signal(syscall.SIGUSR1, 1)
	s.signal(syscall.SIGWINCH, 0)
	s.fail()
	s.wantNewest("deregistered", nil)
}

// Slow: the application gets a second to close its port, twice.
func TestApplicationReturnsAfterQuitOnlyWhileItAcceptsConnections(t *testing.T) {
	s := startSignaledShell(t, 0)
	s.signal(syscall.SIGQUIT, 0)
	if runtime.GOOS == "linux" { // The port is open, as that of PHP-FPM is until it exits.
		time.Sleep(quitGrace + portInterval/2)
		s.signal(syscall.SIGUSR1, 0)
	}
	go s.accept()
	s.awaitInstances(1)
	s.fail()
	s.wantNewest("exited", &registry.Exit{Status: 3})
}

func TestExitAfterQuitIsNoCrash(t *testing.T) {
	s := startSignaledShell(t, 0)
	s.signal(syscall.SIGQUIT, 0)
	s.fail()
	s.wantNewest("deregistered", nil)
}

// Slow: it waits for something that must not happen.
func TestQuitDoesNotEndAnEarlierStop(t *testing.T) {
	s := startSignaledShell(t, 0)
	go s.accept()
	s.signal(syscall.SIGTERM, 0)
	s.signal(syscall.SIGQUIT, 0)
	time.Sleep(quitGrace + portInterval/2)
	s.signal(syscall.SIGUSR1, 0)
	s.fail()
}

func TestSpellingsOfAStopSignal(t *testing.T) {
	for text, want := range map[string]syscall.Signal{
		"SIGWINCH": syscall.SIGWINCH, "usr1": syscall.SIGUSR1, "3": syscall.SIGQUIT,
		"KILL": 0, "SIGCHLD": 0, "0": 0, "SIG": 0, "stop it": 0,
	} {
		var got StopSignal
		if err := got.Set(text); syscall.Signal(got) != want || (err == nil) != (want != 0) {
			t.Errorf("%s: got %d, %v, want %d", text, got, err, want)
		}
	}
}
