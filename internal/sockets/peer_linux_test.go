package sockets

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
)

func listenAt(t testing.TB, host string) *net.TCPListener {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(host)})
	if err != nil {
		t.Skipf("can't listen at %s: %v", host, err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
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

// The kernel attributes such a socket to root, so anybody could send a request as root and leave.
func TestCallerThatHasLeftHasNoUser(t *testing.T) {
	for name, linger := range map[string]int{"closed": -1, "reset": 0} {
		caller, accepted := connect(t, listenAt(t, "127.0.0.1"))
		_ = caller.SetLinger(linger)
		_ = caller.Close()
		_, _ = io.ReadAll(accepted)
		// Recent kernels remember the owner for a moment.
		uid, err := PeerUser(accepted)
		isRemembered := err == nil && uid != 0 && uid == os.Geteuid()
		if !isRemembered && !errors.Is(err, errPeerGone) {
			t.Errorf("%s: got %d, %v; want that the user is unknown", name, uid, err)
		}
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
