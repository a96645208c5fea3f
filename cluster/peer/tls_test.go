package peer

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

func openDir(t *testing.T, path string) *auth.NodeDir {
	t.Helper()
	dir, err := auth.OpenNodeDir(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// The other side never closes the connection, like the thief of a key.
func TestDialedConnectionEndsWithEitherCertificate(t *testing.T) {
	for _, expiring := range []string{"n1", "n2"} {
		synctest.Test(t, func(t *testing.T) {
			pki, start := testutil.NewPKI(t), time.Now()
			testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: expiring, Validity: time.Minute})
			near, far := net.Pipe()
			go io.Copy(io.Discard, tls.Server(far, openDir(t, pki+"/n2").PeerConfig())) //nolint:errcheck // until the pipe closes
			conn, err := DialTLS(t.Context(), near, openDir(t, pki+"/n1"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_ = conn.SetDeadline(start.Add(time.Hour))
			_, _ = conn.Read(make([]byte, 1))
			if after := time.Since(start) - time.Minute; after < time.Second || after > 4*time.Second {
				t.Errorf("the connection ended %s after the certificate of %s, want 1 to 4 s", after, expiring)
			}
		})
	}
}

func TestCallsLeaveAConnectionThatOnlyTheCallerDistrusts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki, network := testutil.NewPKI(t), newPipeNetwork()
		testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n1", Validity: 5 * time.Second})
		listener, _ := network.Listen(t.Context(), "there:1")
		server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			time.Sleep(100 * time.Millisecond)
		})}
		server.Protocols.SetUnencryptedHTTP2(true)
		go server.Serve(hiddenTLS{tls.NewListener(listener, openDir(t, pki+"/n2").PeerConfig())}) //nolint:errcheck // until Close
		defer server.Close()
		caller := openPortOn(t, network, "here:1", "c")
		defer caller.Close()
		caller.config.TLS = openDir(t, pki+"/n1")
		for n := range 150 {
			response, err := caller.client.Post("http://there:1", "", nil)
			if err != nil {
				t.Fatalf("call %d: %v", n, err)
			}
			_ = response.Body.Close()
			if n == 0 {
				testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n1"})
				caller.config.TLS.Reload(caller.config.Log)
			}
		}
	})
}

// hiddenTLS hides the type of its connections, so that net/http serves HTTP/2 without a negotiation, as on the peer port.
type hiddenTLS struct{ net.Listener }

func (l hiddenTLS) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return struct{ net.Conn }{conn}, err
}

func TestRefusedCertificateIsAlwaysATLSError(t *testing.T) {
	t.Parallel()
	ours, theirs := testutil.NewPKI(t), testutil.NewPKI(t)
	ourCA, _ := os.ReadFile(ours + "/ca.crt")
	theirCA, _ := os.ReadFile(theirs + "/ca.crt")
	if err := os.WriteFile(ours+"/n1/ca.crt", slices.Concat(ourCA, theirCA), 0o600); err != nil {
		t.Fatal(err)
	}
	open := func(dir string) *Port {
		p, err := Open(t.Context(), Config{
			Network: TCP{}, Listen: "127.0.0.1:0", TLS: openDir(t, dir), ClusterID: func() string { return "A" },
			Log: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Close)
		return p
	}
	caller, server := open(ours+"/n1"), open(theirs+"/n2")
	for range 50 {
		_, err := caller.Call(t.Context(), Address{HostPort: server.Self().Addr}, "status", nil)
		if !auth.IsTLSError(err) || !errors.Is(err, ErrUnreachable) {
			t.Fatalf("got %v, want a TLS error after which nothing was done", err)
		}
	}
}
