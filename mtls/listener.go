package mtls

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/auth"
)

const (
	// maxPending limits the connections that the application has not accepted yet.
	// Further ones wait in the kernel. In a burst, all handshakes are slow, so the limit is about as
	// many as one CPU finishes within handshakeTimeout.
	maxPending = 8192

	// slowHandshake is how long a handshake may take while maxPending is reached.
	// Otherwise idle connections could keep all other callers out.
	slowHandshake = 500 * time.Millisecond
)

// Listener accepts the callers that its [Server] admits. Handshakes run in the background, so a
// slow one delays no other. Its methods are safe for concurrent use.
type Listener struct {
	inner  net.Listener
	server *Server

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	pending    chan struct{} // has an element for each pending connection
	handshakes sync.Map      // the running handshakes: *Incoming -> its start time
	admitted   chan *Incoming
	errs       chan error // of the inner listener
}

// Listen starts to accept connections from inner. [Listener.Close] closes inner.
func (s *Server) Listen(inner net.Listener) *Listener {
	l := &Listener{
		inner:    inner,
		server:   s,
		pending:  make(chan struct{}, maxPending),
		admitted: make(chan *Incoming),
		errs:     make(chan error),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.running.Go(l.acceptAll)
	return l
}

// Accept returns the next connection that the server has admitted.
func (l *Listener) Accept() (net.Conn, error) {
	c, err := l.Next()
	if err != nil {
		return nil, err
	}
	c.Confirm()
	return c, nil
}

// Next is like Accept, but the service that has connected waits for [Incoming.Confirm] or
// [Incoming.Decline].
func (l *Listener) Next() (*Incoming, error) {
	select {
	case c := <-l.admitted:
		return c, nil
	case err := <-l.errs:
		return nil, err
	case <-l.ctx.Done():
		return nil, &net.OpError{Op: "accept", Net: l.Addr().Network(), Addr: l.Addr(), Err: net.ErrClosed}
	}
}

// Await waits until the listener can admit callers; see [Server.Await].
func (l *Listener) Await(ctx context.Context) error { return l.server.Await(ctx) }

// AdmitsPlain reports whether the listener admits callers without TLS under its current rules.
func (l *Listener) AdmitsPlain() bool { return !l.server.refuses(auth.Peer{}) }

// Addr implements [net.Listener].
func (l *Listener) Addr() net.Addr { return l.inner.Addr() }

// Close closes the inner listener, and the connections that were not accepted yet.
func (l *Listener) Close() error {
	l.cancel()
	defer l.running.Wait()
	return l.inner.Close()
}

func (l *Listener) acceptAll() {
	for l.awaitRoom() {
		raw, err := l.inner.Accept()
		if err == nil {
			l.running.Go(func() { l.serve(raw) })
			continue
		}
		<-l.pending
		if errors.Is(err, net.ErrClosed) {
			l.cancel()
		}
		select {
		case l.errs <- err: // The application decides whether and when to go on.
		case <-l.ctx.Done():
		}
	}
}

// awaitRoom counts one more pending connection. It returns false if the listener is closed.
func (l *Listener) awaitRoom() bool {
	for l.ctx.Err() == nil {
		select {
		case l.pending <- struct{}{}:
			return true
		case <-l.ctx.Done():
		case <-time.After(slowHandshake / 10):
			l.resetSlowHandshakes()
		}
	}
	return false
}

func (l *Listener) resetSlowHandshakes() {
	for c, start := range l.handshakes.Range {
		if time.Since(start.(time.Time)) > slowHandshake {
			c.(*Incoming).reset()
		}
	}
}

func (l *Listener) serve(raw net.Conn) {
	defer func() { <-l.pending }()
	c := newIncoming(l.server, raw)
	l.handshakes.Store(c, time.Now())
	err := c.open(l.ctx)
	l.handshakes.Delete(c)
	if err != nil {
		if l.ctx.Err() == nil && !errors.Is(err, errNoData) {
			l.server.log.Warn("rejected inbound connection", "from", raw.RemoteAddr(), "reason", err)
		}
		_ = c.Close()
		return
	}
	select {
	case l.admitted <- c:
	case <-l.ctx.Done():
		c.Decline()
	}
}
