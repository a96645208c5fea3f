package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/client/sockets"
)

func TestOwnUserIsAdmittedAtARealSocket(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	config := Config{HTTP: listener}
	if err := config.AdmitOnlyOwnUsers(true); err != nil || config.Admit == nil {
		t.Fatalf("got error %v, want that Admit is set", err)
	}

	caller, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer caller.Close()
	conn, err := listener.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := config.Admit(conn); err != nil {
		t.Errorf("the proxy's own user is refused: %v", err)
	}
	if !hasDescendantWithUser(os.Geteuid()) || hasDescendantWithUser(os.Geteuid()+1) {
		t.Error("want that only the user of this process is found among its descendants")
	}
}

// All callers have closed their sockets before the proxy accepts the first connection.
func TestCallersThatSendAndClose(t *testing.T) {
	listenWithoutMultipath := func() *net.TCPListener {
		var config net.ListenConfig
		config.SetMultipathTCP(false)
		l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
		must(t, err)
		t.Cleanup(func() { _ = l.Close() })
		return l.(*net.TCPListener)
	}
	if err := sockets.HoldCloses(listenWithoutMultipath()); err != nil {
		t.Skipf("this kernel or user can't hold closes: %v", err)
	}
	port := listenWithoutMultipath()
	restricted := Config{TCP: map[*net.TCPListener]string{port: "graphite"}}
	must(t, restricted.AdmitOnlyOwnUsers(true))

	const lines = 50
	var strangers int64
	for range lines {
		must(t, dial(t, port.Addr().String()).send("own").conn.Close())
		stranger := dial(t, port.Addr().String())
		if giveToOtherUser(t, stranger.conn) {
			stranger.send("stranger")
			strangers++
		}
		must(t, stranger.conn.Close())
	}
	// By the time the kernel has forgotten this caller, it would have forgotten the earlier ones too.
	control := listenWithoutMultipath()
	must(t, dial(t, control.Addr().String()).send("control").conn.Close())
	accepted, err := control.AcceptTCP()
	must(t, err)
	defer accepted.Close()
	eventually(t, "the kernel forgets the owner", func() bool { return restricted.Admit(accepted) != nil })

	var received, refused atomic.Int64
	sink := serveTCP(t, func(conn *net.TCPConn) {
		if line, _ := io.ReadAll(conn); string(line) == "own" {
			received.Add(1)
		} else if len(line) > 0 {
			t.Errorf("received %q, want only the lines of the proxy's user", line)
		}
	})
	registered := make(chan struct{})
	f := newFixture(t, func(c *Config) {
		c.TCP = restricted.TCP
		c.Admit = func(conn *net.TCPConn) error {
			<-registered
			err := restricted.Admit(conn)
			if err != nil {
				refused.Add(1)
			}
			return err
		}
	})
	f.register("graphite", "g1", sink)
	eventually(t, "the proxy knows the instance", func() bool {
		_, err := f.proxy.client.Discover(t.Context(), "graphite")
		return err == nil
	})
	close(registered)
	eventually(t, "all connections end", func() bool { return received.Load()+refused.Load() >= lines+strangers })
	if received.Load() != lines || refused.Load() != strangers {
		t.Errorf("received %d lines and refused %d, want %d and %d", received.Load(), refused.Load(), lines, strangers)
	}
	eventually(t, "the refusals are counted", func() bool {
		want := fmt.Sprintf("muster_proxy_rejected_connections_total %d\n", strangers)
		metrics := httptest.NewRecorder()
		f.proxy.metrics.handler.ServeHTTP(metrics, httptest.NewRequest("GET", "http://127.0.0.1/metrics", nil))
		return strings.Contains(metrics.Body.String(), want)
	})
}

// giveToOtherUser changes the owner of a socket, and reports whether this process may do that.
func giveToOtherUser(t *testing.T, conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { err = unix.Fchown(int(fd), os.Geteuid()+1234, -1) }))
	return err == nil
}
