package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// With synctest, a goroutine that is left running fails the test.
func TestClosePeerPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, network := openTestPort(t, "A")
		serving := make(chan error, 1)
		go func() { serving <- p.Serve() }()

		var open []net.Conn
		for _, sent := range []string{"", "R", "R\x01", "P", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\n"} {
			conn := dial(t, network, "here:1")
			_, _ = io.WriteString(conn, sent)
			go io.Copy(io.Discard, conn) //nolint:errcheck // until the port closes
			open = append(open, conn)
		}
		waiting := dial(t, network, "here:1") // Raft does not accept it.
		if _, err := waiting.Write(preamble("A", "v", Process{})); err != nil {
			t.Fatal(err)
		}
		if _, err := p.dial(t.Context(), "here:1"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		began := time.Now()
		if err := p.StopServing(t.Context()); err != nil {
			t.Error(err)
		}
		p.Close()
		if err := <-serving; err != nil {
			t.Errorf("serving ended with %v", err)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("it took %v, want 0", took)
		}
		requireClosed(t, waiting)
		if _, err := p.dial(t.Context(), "here:1"); !errors.Is(err, net.ErrClosed) {
			t.Errorf("a dial after close: %v, want net.ErrClosed", err)
		}
		for _, conn := range open {
			_ = conn.Close()
		}
	})
}

func TestClosedConnectionsAreForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := openTestPort(t, "A")
		conn, _ := net.Pipe()
		closes := 0
		_ = p.track(countedConn{conn, func() { closes++ }}).Close()
		p.Close()
		if synctest.Wait(); closes != 1 {
			t.Errorf("the connection was closed %d times, so the port has kept it", closes)
		}
	})
}

func TestClosePeerPortCancelsDials(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := openPortOn(t, unresponsiveNetwork{newPipeNetwork()}, "here:1", "A")
		done := make(chan error, 1)
		go func() {
			_, err := p.raftLayer(toHere).Dial("there:1", time.Hour)
			done <- err
		}()
		synctest.Wait()
		p.Close()
		if err := <-done; err == nil {
			t.Error("the dial succeeded")
		}
	})
}

// brokenListener fails some times before it accepts a connection.
type brokenListener struct {
	net.Listener
	failures int
}

func (l *brokenListener) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, errors.New("too many open files")
	}
	return l.Listener.Accept()
}

type brokenNetwork struct{ *pipeNetwork }

func (n brokenNetwork) Listen(ctx context.Context, address string) (net.Listener, error) {
	l, err := n.pipeNetwork.Listen(ctx, address)
	return &brokenListener{Listener: l, failures: 3}, err
}

func TestPeerPortSurvivesAcceptErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := brokenNetwork{newPipeNetwork()}
		var logs strings.Builder
		p := openPortOn(t, network, "here:1", "A", &logs)
		defer p.Close()
		conn := dial(t, network, "here:1")
		if _, err := conn.Write(preamble("A", "v", Process{})); err != nil {
			t.Fatal(err)
		}
		if _, err := p.raft.Accept(); err != nil {
			t.Error(err)
		}
		if n := strings.Count(logs.String(), "failed to accept"); n != 3 {
			t.Errorf("%d warnings, want 3", n)
		}
	})
}
