package mesh

import (
	"crypto/tls"
	"net"
	"net/http/httptrace"
	"sync/atomic"
)

// sending follows what net/http does with the request of a try. In doubt, the instance has received the request: it counts as
// not sent only if it got no connection, or if net/http knows that the instance did not handle it.
//
// net/http can send a request again by itself, to the same instance:
//
//   - Over HTTP/1, if a connection that was used before breaks. It repeats that for each idle connection. It does so with a
//     request that is not idempotent only if nothing of it was written.
//   - Over HTTP/2, if the instance has refused the request, for example because it shuts down.
//
// It calls getConn and gotConn in the goroutine of RoundTrip, so their fields need no lock.
type sending struct {
	trace   httptrace.ClientTrace
	canMove bool // whether a refused request goes to another instance

	asked     bool // whether net/http has asked for a connection
	connected bool // whether the request has a connection now
	resent    bool // whether the request may have been received on an earlier connection
	http2     bool // of the last connection
	reused    bool // of the last connection

	wrote, writeError atomic.Bool
}

func (t *try) getConn(string) {
	s := &t.sending
	if s.connected && !s.http2 {
		s.resent = t.call.idempotent
		t.pool.transport.CloseIdleConnections() // They may be broken as well. net/http gives up after a new connection.
	}
	s.asked, s.connected = true, false
}

func (t *try) gotConn(info httptrace.GotConnInfo) {
	s, c := &t.sending, t.call
	refused := s.http2 // A request leaves a connection of HTTP/2 only if the instance has refused it.
	s.asked, s.connected, s.http2, s.reused = true, true, t.pool.isHTTP2(info.Conn), info.Reused
	s.writeError.Store(false)
	switch {
	case t.turn.Load() == 0:
		if !t.attempt.takeTurn(t) {
			t.abort(info.Conn, errLost)
		}
	case refused && s.canMove:
		t.abort(info.Conn, errStreamRefused)
	case s.resent && c.retries.Add(1) > int64(max(1, c.maxRetries)):
		t.abort(info.Conn, errClosedAgain)
	case s.resent:
		c.service.budget.spend() // A plain client would send the request, so an exhausted budget does not prevent that.
	}
}

// abort ends a try that has just got a connection, before anything is sent. Over HTTP/2, net/http looks at the context before
// it writes. Over HTTP/1 it does not, so the connection is closed.
func (t *try) abort(conn net.Conn, cause error) {
	t.cancel(cause)
	t.sending.connected = false
	if t.body != nil {
		_ = t.body.Close() // Another try may need it.
	}
	if !t.sending.http2 {
		_ = conn.Close()
	}
}

func (t *try) wroteRequest(info httptrace.WroteRequestInfo) {
	t.sending.wrote.Store(true)
	t.sending.writeError.Store(info.Err != nil)
}

// writeFailed reports whether net/http could not write the request. Over HTTP/2, an error of a write can also be a reset by the
// instance. So only headers count there that net/http has rejected on a connection that worked before.
func (s *sending) writeFailed() bool {
	if s.http2 {
		return s.connected && s.reused && !s.wrote.Load()
	}
	return s.connected && s.writeError.Load()
}

// isHTTP2 reports whether net/http uses HTTP/2 on a connection of the pool.
func (p *pool) isHTTP2(conn net.Conn) bool {
	if c, ok := conn.(*tls.Conn); ok {
		return c.ConnectionState().NegotiatedProtocol == "h2"
	}
	protocols := p.transport.Protocols
	return protocols != nil && protocols.UnencryptedHTTP2() && !protocols.HTTP1()
}
