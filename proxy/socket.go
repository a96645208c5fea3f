package proxy

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// endDelay is the time between the last write to a connection and an end that could overtake
	// its data.
	endDelay = 50 * time.Millisecond

	// brokenTimeout limits how long the proxy tries to pass on what it has received on a connection
	// that is broken.
	brokenTimeout = 3 * time.Second
)

// tcpConn has the methods of a [net.TCPConn] that the proxy uses.
// A connection with mutual TLS has them too.
type tcpConn interface {
	net.Conn
	CloseWrite() error
	SetLinger(seconds int) error
}

// socket is a TCP connection whose reader gets all that the peer has sent, and then learns how the
// peer has ended.
//
// With a plain connection, a concurrent writer spoils both. Its error comes first, and makes it
// close the connection before the last data are read. And the kernel reports a reset only once: if
// the writer gets it, the reader sees an orderly end.
type socket struct {
	tcpConn
	raw    syscall.Conn // beneath TLS, if there is any
	broken atomic.Bool  // whether the connection was reset or has timed out

	writing sync.Mutex   // held during a write
	written atomic.Int64 // in bytes

	readEnded chan struct{} // closed when there is nothing more to read
	endRead   func()
}

func newSocket(conn net.Conn) *socket {
	ended, raw := make(chan struct{}), conn
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		raw = secure.NetConn()
	}
	return &socket{
		tcpConn:   conn.(tcpConn),
		raw:       raw.(syscall.Conn),
		readEnded: ended,
		endRead:   sync.OnceFunc(func() { close(ended) }),
	}
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.tcpConn.Read(p)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) { // net/http interrupts reads with a deadline.
		return n, err
	}
	defer s.endRead()
	s.record(err)
	if errors.Is(err, io.EOF) && !s.isConnected() {
		s.writing.Lock() // A write may just have got the error. None can block any more.
		defer s.writing.Unlock()
		if s.broken.Load() {
			return n, &net.OpError{Op: "read", Net: "tcp", Addr: s.RemoteAddr(), Err: syscall.ECONNRESET}
		}
	}
	return n, err
}

// Write returns an error only when the reader has finished, or after brokenTimeout.
func (s *socket) Write(p []byte) (int, error) {
	s.writing.Lock()
	n, err := s.tcpConn.Write(p)
	s.written.Add(int64(n))
	s.record(err)
	s.writing.Unlock()
	if err != nil {
		select {
		case <-s.readEnded:
		case <-time.After(brokenTimeout):
		}
	}
	return n, err
}

func (s *socket) Close() error {
	s.endRead()
	return s.tcpConn.Close()
}

// reset closes the connection so that the peer sees an error. That discards what the kernel has not
// sent, so it first waits as long as the peer accepts data.
func (s *socket) reset() {
	s.broken.Store(true)
	queued, err := s.queued()
	if err != nil {
		time.Sleep(endDelay)
	}
	for moved := time.Now(); queued > 0 && s.isConnected() && time.Since(moved) < brokenTimeout; {
		time.Sleep(endDelay)
		if now, _ := s.queued(); now != queued {
			queued, moved = now, time.Now()
		}
	}
	_ = s.SetLinger(0)
	_ = s.Close()
}

// progress returns a number that changes while the peer accepts data.
// Writes alone do not show that: the kernel holds megabytes.
func (s *socket) progress() int64 {
	queued, _ := s.queued()
	return s.written.Load() - int64(queued)
}

// queued returns how many written bytes the peer has not acknowledged.
// Only Linux tells that in this way.
func (s *socket) queued() (n int, err error) {
	raw, err := s.raw.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ) })
	}
	return n, err
}

// record notes an error of the kernel. EPIPE is a write after an orderly close, or follows an error
// that was already reported.
func (s *socket) record(err error) {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && errno != syscall.EPIPE {
		s.broken.Store(true)
	}
}

func (s *socket) isConnected() bool {
	raw, err := s.raw.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { _, err = syscall.Getpeername(int(fd)) })
	}
	return err == nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
