package probe

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"
)

const (
	maxDiscard = 8 << 20         // how many bytes are read only to let the instance finish sending
	closeWait  = 3 * time.Second // how long the instance has to close its side
	maxClosing = 1024            // how many connections may wait for that close; each takes an open file
)

// orderlyConn is a connection that avoids ending with a TCP reset, because many servers treat a
// reset as an error. Only a connection whose check has timed out is reset on purpose.
type orderlyConn struct {
	*net.TCPConn
	prober  *Prober
	lastUse atomic.Pointer[context.Context] // the context of the dial or of the latest request
}

// Close closes the sending side, and reads in the background until the instance has closed its side
// too. The kernel would respond to unread data with a reset, for example to the greeting of a mail
// server or to the last message of TLS.
func (c *orderlyConn) Close() error {
	lastUse := *c.lastUse.Load()
	if errors.Is(lastUse.Err(), context.DeadlineExceeded) {
		_ = c.SetLinger(0) // Otherwise the kernel keeps sending to a machine that may be dead.
		return c.TCPConn.Close()
	}
	if c.CloseWrite() != nil || !c.prober.closing.TryAcquire(1) {
		return c.TCPConn.Close()
	}

	ctx, cancel := context.WithTimeout(c.prober.open, closeWait)
	context.AfterFunc(ctx, func() { _ = c.TCPConn.Close() })
	go func() {
		defer c.prober.closing.Release(1)
		defer cancel()
		_, _ = io.CopyN(io.Discard, c.TCPConn, maxDiscard)
	}()
	return nil
}
