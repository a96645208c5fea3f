package traffic

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
)

// connectionSuccessTime is how long a connection must stay open to succeed without any data.
const connectionSuccessTime = 5 * time.Second

// Connection reports an open TCP connection as a try and a call, once it has an outcome. The dial
// alone proves nothing, because the kernel completes it for any process that listens. Waiting for
// the end or for a response would not work either: pooled connections never end, and in some
// protocols the server never speaks. So the first of these events decides:
//
//   - It succeeds if the instance sends a byte, if the caller closes, or after five seconds.
//   - It fails if the instance ends the connection.
//
// Its methods are safe for concurrent use, and do nothing if the connection is nil.
type Connection struct {
	isReported atomic.Bool
	counter    *Counter
	service    string
	try        Try
	hasEnded   func() bool
	timer      *time.Timer
}

// StartConnection starts to follow a connection that has just been opened. try has no outcome yet.
// hasEnded reports whether the instance has ended the connection without data for the caller to
// read, which a caller that is not reading would not notice. It returns nil if c is nil.
func (c *Counter) StartConnection(service string, try Try, hasEnded func() bool) *Connection {
	if c == nil {
		return nil
	}
	conn := &Connection{counter: c, service: service, try: try, hasEnded: hasEnded}
	conn.timer = time.AfterFunc(connectionSuccessTime, func() { conn.report(hasEnded()) })
	return conn
}

// Read takes the result of a read.
func (c *Connection) Read(bytes int, err error) {
	if c == nil || c.isReported.Load() {
		return
	}
	isCallersDoing := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed)
	if bytes > 0 || (err != nil && !isCallersDoing) {
		c.timer.Stop()
		c.report(bytes == 0)
	}
}

// Closing must be called before the caller closes the connection or its sending side.
func (c *Connection) Closing() {
	if c != nil && !c.isReported.Load() {
		c.timer.Stop()
		c.report(c.hasEnded())
	}
}

func (c *Connection) report(hasFailed bool) {
	if c.isReported.Swap(true) {
		return
	}
	try := c.try
	try.Outcome = Outcome{Result: api.ResultSuccess}
	if hasFailed {
		try.Outcome = Outcome{Result: api.ResultBroken, Cause: "connection closed without a response"}
	}
	c.counter.AddTry(c.service, try)
	c.counter.AddCall(c.service, NotMeasured, hasFailed)
}
