package sockets

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/testutil"
)

func listenAt(t testing.TB, host string) *net.TCPListener {
	t.Helper()
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	l, err := config.Listen(t.Context(), "tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Skipf("can't listen at %s: %v", host, err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.(*net.TCPListener)
}

// connect returns both ends of a new connection.
func connect(t testing.TB, l *net.TCPListener) (caller, accepted *net.TCPConn) {
	t.Helper()
	caller, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = caller.Close() })
	if accepted, err = l.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return caller, accepted
}

func TestPeerUser(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::1"} {
		t.Run(host, func(t *testing.T) {
			l := listenAt(t, host)
			if err := CheckPeerUser(l); err != nil {
				t.Fatal(err)
			}
			caller, accepted := connect(t, l)
			wantOwnUser := func(when string) {
				t.Helper()
				if uid, err := PeerUser(accepted); err != nil || uid != os.Geteuid() {
					t.Errorf("%s: got %d, %v; want %d", when, uid, err, os.Geteuid())
				}
			}
			wantOwnUser("open")
			_ = caller.CloseWrite()
			_, _ = io.ReadAll(accepted)
			wantOwnUser("half-closed")
		})
	}
}

// giveAway makes a socket belong to another user than root, and returns that user.
func giveAway(t *testing.T, conn *net.TCPConn) (uid int) {
	t.Helper()
	uid = cmp.Or(os.Geteuid(), 1234)
	if err := setOption(conn, func(fd int) error { return unix.Fchown(fd, uid, -1) }); err != nil {
		t.Skipf("can't change the owner of a socket: %v", err)
	}
	return uid
}

// awaitForgotten waits until the kernel has forgotten the owner of a closed socket. Until then, no other
// user than the owner may be reported.
func awaitForgotten(t *testing.T, accepted *net.TCPConn, owner int) {
	t.Helper()
	testutil.Eventually(t, time.Minute, func() error {
		uid, err := PeerUser(accepted)
		if errors.Is(err, errPeerGone) {
			return nil
		}
		if err != nil || uid != owner {
			t.Fatalf("got %d, %v; want user %d, or that the user is unknown", uid, err, owner)
		}
		return errors.New("want that the user is unknown")
	})
}

// The kernel attributes such a socket to root, so anybody could send a request as root and leave.
func TestCallerThatHasLeftHasNoUser(t *testing.T) {
	for name, linger := range map[string]int{"closed": -1, "reset": 0} {
		t.Run(name, func(t *testing.T) {
			caller, accepted := connect(t, listenAt(t, "127.0.0.1"))
			owner := giveAway(t, caller)
			_ = caller.SetLinger(linger)
			_ = caller.Close()
			_, _ = io.ReadAll(accepted)
			awaitForgotten(t, accepted, owner)
		})
	}
}

func TestWhenRootIsTheOwner(t *testing.T) {
	open, closed, forgotten := diagResponse{Inode: 7}, diagResponse{Timer: 1}, diagResponse{Timer: timeWaitTimer}
	for release, keepsOwner := range map[string]bool{
		"": false, "5.19.0": false, "6.8.0-45-generic": false, "6.16.12": false,
		"6.17.0-5-generic": true, "6.18-rc1": true, "7.0.3+deb14-amd64": true,
	} {
		uname := func() string { return release }
		got := []bool{open.hasOwner(uname), closed.hasOwner(uname), forgotten.hasOwner(uname)}
		if want := []bool{true, keepsOwner, false}; !slices.Equal(got, want) {
			t.Errorf("%q: got %v for an open, a closed and a forgotten socket, want %v", release, got, want)
		}
	}
}

func TestHeldCloseKeepsTheOwner(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::1"} {
		t.Run(host, func(t *testing.T) {
			l := listenAt(t, host)
			err := HoldCloses(l)
			if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, os.ErrPermission) {
				t.Skipf("this kernel or user can't hold closes: %v", err)
			} else if err != nil {
				t.Fatal(err)
			}
			own, fromOwn := connect(t, l)
			other, fromOther := connect(t, l)
			control, fromControl := connect(t, listenAt(t, host))
			owners := map[*net.TCPConn]int{fromOwn: os.Geteuid(), fromOther: giveAway(t, other)}
			for _, caller := range []*net.TCPConn{own, other, control} {
				_, _ = io.WriteString(caller, "line")
				_ = caller.Close()
			}
			awaitForgotten(t, fromControl, os.Geteuid())
			if err := ReleaseClose(fromControl); err != nil {
				t.Errorf("for another listener: %v, want no error", err)
			}

			for accepted, owner := range owners {
				if uid, err := PeerUser(accepted); err != nil || uid != owner {
					t.Errorf("got %d, %v; want %d", uid, err, owner)
				}
				if err := ReleaseClose(accepted); err != nil {
					t.Fatal(err)
				}
			}
			for accepted := range owners {
				_ = accepted.SetDeadline(time.Now().Add(time.Minute))
				if got, err := io.ReadAll(accepted); err != nil || string(got) != "line" {
					t.Errorf("read %q, %v; want the line and the end", got, err)
				}
			}
		})
	}
}

func TestNewConnectionDoesNotVouchForAnOldOneWithTheSamePorts(t *testing.T) {
	l := listenAt(t, "127.0.0.1")
	caller, old := connect(t, l)
	_ = caller.SetLinger(0)
	_ = caller.Close()
	_, _ = io.ReadAll(old)
	next, err := net.DialTCP("tcp", caller.LocalAddr().(*net.TCPAddr), l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Skipf("another process has taken the port: %v", err)
	}
	defer next.Close()
	if uid, err := PeerUser(old); !errors.Is(err, errPeerGone) {
		t.Errorf("got %d, %v; want that the user is unknown", uid, err)
	}
}

func BenchmarkPeerUser(b *testing.B) {
	for _, open := range []int{2, 10_000} {
		b.Run(fmt.Sprint("sockets=", open), func(b *testing.B) {
			l := listenAt(b, "127.0.0.1")
			var accepted *net.TCPConn
			for range open / 2 {
				_, accepted = connect(b, l)
			}
			for b.Loop() {
				if _, err := PeerUser(accepted); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
