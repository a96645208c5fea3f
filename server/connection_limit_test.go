package server

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

func TestConnectionsAreLimited(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	l := newLimitedListener(inner, slog.New(slog.NewTextHandler(&log, nil)))
	if l.limit < 100 {
		t.Fatalf("the limit is %d, want at least 100", l.limit)
	}
	l.limit = 2
	accepted := make(chan net.Conn, 10)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			accepted <- conn
		}
	}()
	dial := func() net.Conn {
		t.Helper()
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	dial()
	dial()
	first := <-accepted
	<-accepted
	for range 3 {
		refused := dial()
		_ = refused.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := refused.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("a connection above the limit: %v, want EOF", err)
		}
	}
	if err := first.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Error(err)
	}
	_ = first.Close()
	_ = first.Close() // counts once
	dial()
	<-accepted
	if open := l.open.Load(); open != 2 {
		t.Errorf("%d connections are open, want 2", open)
	}
	_ = l.Close()
	<-done
	if strings.Count(log.String(), "\n") != 1 {
		t.Errorf("want one line in the log: %s", log.String())
	}
}
