package apiclient

import (
	"crypto/tls"
	"net"
	"slices"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// hello is what a server has seen of a ClientHello.
type hello struct {
	net.Conn
	bytes  int
	curves []tls.CurveID
}

func (h *hello) Read(b []byte) (int, error) {
	n, err := h.Conn.Read(b)
	if h.curves == nil {
		h.bytes += n
	}
	return n, err
}

func TestSpareKeyIsLeftOutOnlyAfterAHybridHandshake(t *testing.T) {
	pair, err := auth.OpenKeyPair(testutil.NewPKI(t) + "/n1")
	if err != nil {
		t.Fatal(err)
	}
	var h handshaker
	greet := func(clientCurves, serverCurves []tls.CurveID) *hello {
		ours, theirs := net.Pipe()
		defer ours.Close()
		seen := &hello{Conn: theirs}
		server := tls.Server(seen, &tls.Config{
			Certificates: []tls.Certificate{*pair.Get()}, CurvePreferences: serverCurves, SessionTicketsDisabled: true,
			GetConfigForClient: func(info *tls.ClientHelloInfo) (*tls.Config, error) {
				seen.curves = info.SupportedCurves
				return nil, nil
			},
		})
		served := make(chan error, 1)
		go func() { served <- server.Handshake() }()
		config := &tls.Config{InsecureSkipVerify: true, CurvePreferences: clientCurves}
		if _, err := h.handshake(t.Context(), ours, "127.0.0.1:7300", config); err != nil {
			t.Fatal(err)
		}
		if err := <-served; err != nil {
			t.Fatal(err)
		}
		return seen
	}

	first := greet(nil, nil)
	if next := greet(nil, nil); next.bytes >= first.bytes || !slices.Equal(next.curves, first.curves) {
		t.Errorf("got %d bytes and %v, want fewer than %d and %v", next.bytes, next.curves, first.bytes, first.curves)
	}
	own := []tls.CurveID{tls.X25519MLKEM768}
	if next := greet(own, nil); !slices.Equal(next.curves, own) {
		t.Errorf("got %v, want the application's %v", next.curves, own)
	}
	greet(nil, []tls.CurveID{tls.X25519}) // a load balancer without ML-KEM
	if next := greet(nil, nil); next.bytes != first.bytes {
		t.Errorf("got %d bytes after a server without ML-KEM, want Go's default of %d", next.bytes, first.bytes)
	}
}
