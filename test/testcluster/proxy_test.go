package testcluster_test

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/musterhq/muster/test/testcluster"
)

func TestProxyBlocksBothDirectionsWithoutErrors(t *testing.T) {
	target, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = target.Close() }()
	proxy := testcluster.NewProxy(t, target.Addr().String())
	client, err := net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	server, err := target.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = server.Close() }()

	exchange(t, client, server, "a")
	exchange(t, server, client, "b")

	proxy.Block()
	for _, pair := range [][2]net.Conn{{client, server}, {server, client}} {
		if _, err := io.WriteString(pair[0], "c"); err != nil {
			t.Fatal(err)
		}
		if err := pair[1].SetReadDeadline(time.Now().Add(50 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if n, err := pair[1].Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read %d bytes and error %v from a blocked connection, want a timeout", n, err)
		}
	}

	proxy.Unblock()
	receive(t, server, "c")
	receive(t, client, "c")
	exchange(t, client, server, "d")
}

func exchange(t *testing.T, from, to net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(from, text); err != nil {
		t.Fatal(err)
	}
	receive(t, to, text)
}

func receive(t *testing.T, from net.Conn, want string) {
	t.Helper()
	if err := from.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	if _, err := io.ReadFull(from, got); err != nil || string(got) != want {
		t.Fatalf("received %q (%v), want %q", got, err, want)
	}
}
