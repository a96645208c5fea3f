package systemd

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// relayFixture is a relay between a test, which plays the application, and a socket for systemd.
type relayFixture struct {
	t         *testing.T
	systemd   *net.UnixConn
	socket    string
	stop      func()
	isStarted atomic.Bool
}

func startRelay(t *testing.T) *relayFixture {
	f := &relayFixture{t: t}
	var err error
	f.systemd, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Name: "@" + t.TempDir()})
	must(t, err)
	t.Cleanup(func() { _ = f.systemd.Close() })
	relay := Relay{
		Socket: f.systemd.LocalAddr().String(), IsStarted: f.isStarted.Load, OnError: func(err error) { t.Error(err) },
	}
	f.socket, f.stop, err = relay.Start()
	must(t, err)
	t.Cleanup(f.stop)
	return f
}

// want checks the next message that systemd gets, and returns its descriptors.
func (f *relayFixture) want(want string) []int {
	f.t.Helper()
	must(f.t, f.systemd.SetReadDeadline(time.Now().Add(time.Minute)))
	message, control := make([]byte, maxMessageBytes), make([]byte, 100)
	n, controlBytes, _, _, err := f.systemd.ReadMsgUnix(message, control)
	must(f.t, err)
	if got := string(message[:n]); got != want {
		f.t.Fatalf("systemd got %q, want %q", got, want)
	}
	_, descriptors := parseControl(control[:controlBytes])
	return descriptors
}

func TestApplicationCannotCompleteTheStart(t *testing.T) {
	f := startRelay(t)
	send := func(message string) { must(t, Notify(f.socket, message)) }
	send("READY=1\nSTATUS=Gunicorn arbiter booted")
	send("RELOADING=1")
	send("WATCHDOG=1\n" + strings.Repeat("x", maxMessageBytes))
	send("MAINPID=7\nREADY=1\nEXTEND_TIMEOUT_USEC=5\nNOTIFYACCESS=all\nWATCHDOG=1\n")
	f.want("EXTEND_TIMEOUT_USEC=5\nWATCHDOG=1")

	f.isStarted.Store(true)
	send("RELOADING=1\nMONOTONIC_USEC=9")
	f.want("RELOADING=1\nMONOTONIC_USEC=9")
	send("MAINPID=7\nREADY=1\nSTATUS=serving")
	f.want("READY=1\nSTATUS=serving")
}

func TestLastMessageArrivesWithItsDescriptor(t *testing.T) {
	f := startRelay(t)
	reader, writer, err := os.Pipe()
	must(t, err)
	defer reader.Close()
	must(t, Notify(f.socket, "FDSTORE=1\nFDNAME=state", int(writer.Fd())))
	must(t, writer.Close())
	f.stop()
	if _, err := os.Stat(f.socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is still there: %v", err)
	}

	descriptors := f.want("FDSTORE=1\nFDNAME=state")
	if len(descriptors) != 1 {
		t.Fatalf("got %d descriptors, want 1", len(descriptors))
	}
	// A barrier ends when the last copy is closed, so the relay must keep none.
	must(t, unix.Close(descriptors[0]))
	must(t, reader.SetReadDeadline(time.Now().Add(time.Minute)))
	if n, err := reader.Read(make([]byte, 1)); n != 0 || os.IsTimeout(err) {
		t.Errorf("got %v, want the end of the pipe", err)
	}
}

func TestRelayNeedsNoWritableDirectory(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("TMPDIR", missing)
	f := startRelay(t)
	must(t, Notify(f.socket, "WATCHDOG=1"))
	f.want("WATCHDOG=1")
}

func TestOtherUsersCountOnlyInsideTheUnit(t *testing.T) {
	stranger := uint32(os.Geteuid() + 1)
	var got []bool
	for _, hasOwnSession := range []bool{false, true} {
		sender := exec.CommandContext(t.Context(), "sleep", "60")
		sender.SysProcAttr = &syscall.SysProcAttr{Setsid: hasOwnSession}
		must(t, sender.Start())
		t.Cleanup(func() { _ = sender.Wait() })
		got = append(got, isOfThisUnit(&unix.Ucred{Pid: int32(sender.Process.Pid), Uid: stranger}))
	}
	got = append(got, isOfThisUnit(&unix.Ucred{Uid: stranger}), isOfThisUnit(nil))
	if want := []bool{true, false, false, false}; !slices.Equal(got, want) {
		t.Errorf("same session, other session, other namespace, no sender: got %v, want %v", got, want)
	}
}
