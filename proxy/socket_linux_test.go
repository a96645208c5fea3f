package proxy

import (
	"errors"
	"io"
	"syscall"
	"testing"
	"time"
)

func TestResetFollowsTheDataThatTheKernelHolds(t *testing.T) {
	l := listen(t, "127.0.0.1:0")
	peer := dial(t, l.Addr().String())
	conn, err := l.Accept()
	must(t, err)
	must(t, conn.SetWriteDeadline(time.Now().Add(100*time.Millisecond))) // The buffers are full by then.
	sent, _ := io.WriteString(conn, flood)
	go newSocket(conn).reset()
	if got, err := io.Copy(io.Discard, peer.reader); got != int64(sent) || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %d bytes and %v, want %d and a reset", got, err, sent)
	}
}
