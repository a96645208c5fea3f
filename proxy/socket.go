package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// endDelay is the time between the last write to a connection and an end that could overtake its data.
	endDelay = 50 * time.Millisecond

	// brokenTimeout limits how long the proxy tries to pass on what it has received on a connection that is broken.
	brokenTimeout = 3 * time.Second

	// stallTimeout limits how long the proxy waits for the next byte after a caller has closed. It can't tell a caller that has
	// left from one that has closed only its sending side.
	stallTimeout = time.Minute
)

// tcpConn has the methods of a [net.TCPConn] that the proxy uses.
type tcpConn interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
	SetLinger(seconds int) error
}

// socket is a TCP connection whose reader gets all that the peer has sent, and then learns how the peer has ended.
//
// With a plain connection, a concurrent writer spoils both. Its error comes first, and makes it close the connection before the
// last data are read. And the kernel reports a reset only once: if the writer gets it, the reader sees an orderly end.
type socket struct {
	tcpConn
	broken atomic.Bool // whether the connection was reset or has timed out

	writing sync.Mutex // held during a write

	readEnded chan struct{} // closed when there is nothing more to read
	endRead   func()
}

func newSocket(conn net.Conn) *socket {
	ended := make(chan struct{})
	return &socket{tcpConn: conn.(tcpConn), readEnded: ended, endRead: sync.OnceFunc(func() { close(ended) })}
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

// record notes an error of the kernel. EPIPE is a write after an orderly close, or follows an error that was already reported.
func (s *socket) record(err error) {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && errno != syscall.EPIPE {
		s.broken.Store(true)
	}
}

func (s *socket) isConnected() bool {
	raw, err := s.SyscallConn()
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

// stallTimer gives up on a transfer after stallTimeout without progress. It is safe for concurrent use.
type stallTimer struct{ timer atomic.Pointer[time.Timer] }

// start starts the timer, unless it runs. It ends with ctx.
func (s *stallTimer) start(ctx context.Context, giveUp func()) {
	if timer := time.AfterFunc(stallTimeout, giveUp); s.timer.CompareAndSwap(nil, timer) {
		context.AfterFunc(ctx, func() { timer.Stop() })
	} else {
		timer.Stop()
	}
}

// watch returns a reader whose data count as progress.
func (s *stallTimer) watch(r io.ReadCloser) *watchedReader {
	return &watchedReader{ReadCloser: r, stall: s}
}

type watchedReader struct {
	io.ReadCloser
	stall *stallTimer
	err   error // of the last Read
}

func (r *watchedReader) Read(p []byte) (n int, _ error) {
	n, r.err = r.ReadCloser.Read(p)
	if timer := r.stall.timer.Load(); n > 0 && timer != nil {
		timer.Reset(stallTimeout)
	}
	return n, r.err
}
