package quota

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn receives any number of bytes.
type fakeConn struct {
	net.Conn
	address string
	closed  bool
}

func (c *fakeConn) RemoteAddr() net.Addr        { return &net.TCPAddr{IP: net.ParseIP(c.address)} }
func (c *fakeConn) Read(b []byte) (int, error)  { return len(b), nil }
func (c *fakeConn) Write(b []byte) (int, error) { return len(b), nil }
func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

type fakeListener struct {
	net.Listener
	next net.Conn
}

func (l fakeListener) Accept() (net.Conn, error) { return l.next, nil }

func connect(cs *Connections, address string) (*Conn, *fakeConn) {
	fake := &fakeConn{address: address}
	conn, _ := cs.Limit(fakeListener{next: fake}).Accept()
	return conn.(*Conn), fake
}

func TestWhichConnectionIsClosed(t *testing.T) {
	// A letter is the address of a connection. A capital one has a request in progress. A dash is a pause.
	for connections, want := range map[string]int{
		"aaaab":  0, // the oldest idle one of the address with most
		"baaaa":  1,
		"bAAaa":  3,
		"bAAAa":  4, // the new one, if its address has no other idle one
		"AAAAb":  3, // the newest request, if the new connection is of another address
		"AAAb-c": 3, // one that has been idle for long, whatever its address
		"bcA-de": 0,
		"abcde":  0,
	} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			cs := NewConnections(4, newMemory(), slog.New(slog.NewTextHandler(&log, nil)))
			var fakes []*fakeConn
			for _, letter := range connections {
				if time.Sleep(time.Millisecond); letter == '-' {
					time.Sleep(minIdle)
					continue
				}
				conn, fake := connect(cs, net.IPv4(127, 0, 0, byte(letter|' ')).String())
				conn.SetIdle(letter >= 'a')
				fakes = append(fakes, fake)
			}
			if got := slices.IndexFunc(fakes, func(c *fakeConn) bool { return c.closed }); got != want ||
				len(cs.open) != 4 {
				t.Errorf("%s: connection %d was closed and %d are open, want %d and 4", connections, got,
					len(cs.open), want)
			}
			if cs.Refusals() != 1 || !strings.Contains(log.String(), "ulimit") {
				t.Errorf("%s: %d refusals and the log %q, want 1 and a warning", connections, cs.Refusals(),
					log.String())
			}
		})
	}
}

func TestUnfinishedHeadersCount(t *testing.T) {
	m := NewMemory("test", func() int { return 8 << 20 }, 0)
	cs := NewConnections(100, m, slog.New(slog.DiscardHandler))
	receive := func(c *Conn, kibibytes int) (err error) {
		for n := 0; n < kibibytes && err == nil; n++ {
			_, err = c.Read(make([]byte, 1<<10))
		}
		return err
	}
	first, _ := connect(cs, "127.0.0.1")
	second, fake := connect(cs, "127.0.0.1")
	other, _ := connect(cs, "127.0.0.2")
	if err := receive(first, 200); err != nil {
		t.Fatal(err)
	}
	if err := receive(second, 200); !errors.Is(err, net.ErrClosed) || !fake.closed {
		t.Errorf("more headers of the same address: %v, want a closed connection", err)
	}
	if err := receive(other, 100); err != nil {
		t.Errorf("headers of another address: %v", err)
	}
	before := m.Used()
	if first.SetIdle(false); m.Used() != before {
		t.Error("the headers of a request that was not admitted no longer count")
	}
	first.Admitted()
	if err := errors.Join(receive(first, 10_000), other.Close()); err != nil || m.Used() != 0 {
		t.Errorf("after the headers: %v and %d bytes, want neither", err, m.Used())
	}
}
