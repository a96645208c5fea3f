package peer

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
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
			//nolint:errcheck // until the pipe closes
			go io.Copy(io.Discard, tls.Server(far, openDir(t, pki+"/n2").PeerConfig()))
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
		_, err := caller.Call(t.Context(), Address{HostPort: server.self.Addr}, "status", nil)
		if !auth.IsTLSError(err) || !errors.Is(err, ErrUnreachable) {
			t.Fatalf("got %v, want a TLS error after which nothing was done", err)
		}
	}
}
