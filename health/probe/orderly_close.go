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
	maxClosing = 1024            // connections that wait for that; each takes an open file
)

// orderlyConn is a connection that ends with a TCP reset only after a timeout. Many servers treat a reset as an error.
type orderlyConn struct {
	*net.TCPConn
	prober  *Prober
	lastUse atomic.Pointer[context.Context] // of the dial or the latest request
}

// Close closes the sending side, and reads in the background until the instance has closed its side too. The kernel
// would respond to unread data with a reset, for example to the greeting of a mail server or to the last message of
// TLS.
func (c *orderlyConn) Close() error {
	if errors.Is((*c.lastUse.Load()).Err(), context.DeadlineExceeded) {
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
