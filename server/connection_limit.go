package server

import (
	"errors"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

// limitedListener closes new connections if too many are open. A node that has used up its files can't connect to other nodes,
// and the cluster can't elect a leader.
type limitedListener struct {
	net.Listener
	log     *slog.Logger
	limit   int64
	open    atomic.Int64
	warning rate.Sometimes
}

// newLimitedListener leaves a quarter of the files that the process may open for everything but the API.
func newLimitedListener(l net.Listener, log *slog.Logger) *limitedListener {
	files := unix.Rlimit{Cur: unix.RLIM_INFINITY}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // can't fail with these arguments
	return &limitedListener{
		Listener: l, log: log, limit: int64(min(files.Cur, math.MaxInt64) / 4 * 3), warning: rate.Sometimes{Interval: time.Minute},
	}
}

// Accept implements [net.Listener].
func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.open.Add(1) <= l.limit {
			return &limitedConn{Conn: conn, listener: l}, nil
		}
		l.open.Add(-1)
		_ = conn.Close()
		l.warning.Do(func() {
			l.log.Warn("the API has too many connections and refuses new ones: raise the limit of open files (ulimit -n)",
				"connections", l.limit)
		})
	}
}

type limitedConn struct {
	net.Conn
	listener *limitedListener
	closed   sync.Once
}

// Close implements [net.Conn].
func (c *limitedConn) Close() error {
	err := c.Conn.Close()
	c.closed.Do(func() { c.listener.open.Add(-1) })
	return err
}

// CloseWrite closes the sending side. net/http uses it so that a client gets the response to a request that is too large.
func (c *limitedConn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}
