package server

import (
	"net"
	"testing"
	"time"
)

func TestKernelKeepsLittleForAClientThatDoesNotRead(t *testing.T) {
	listener, err := listenHTTP(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	_ = client.(*net.TCPConn).SetReadBuffer(64 << 10)
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	if written, _ := conn.Write(make([]byte, 8<<20)); written > 512<<10 {
		t.Errorf("the kernel has taken %d KiB, want at most 512", written>>10)
	}
}
