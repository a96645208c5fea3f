package auth_test

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// BenchmarkAPIHandshake shows what resumed sessions would save. The time is that of both sides. Nodes resume none.
func BenchmarkAPIHandshake(b *testing.B) {
	pki := testutil.NewPKI(b)
	dir, err := auth.OpenNodeDir(pki+"/n1", slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	cas, err := auth.OpenCAPool(pki + "/ca.crt")
	if err != nil {
		b.Fatal(err)
	}
	for name, resume := range map[string]bool{"full": false, "resumed": true} {
		b.Run(name, func(b *testing.B) {
			server, _ := dir.APIConfig().GetConfigForClient(nil)
			server = server.Clone()
			server.SessionTicketsDisabled = !resume
			client := &tls.Config{
				RootCAs: cas.Get(), ServerName: "127.0.0.1", ClientSessionCache: tls.NewLRUClientSessionCache(1),
			}
			handshake(b, client, server) // for the first ticket
			for b.Loop() {
				if resumed := handshake(b, client, server); resumed != resume {
					b.Fatalf("resumed: %t", resumed)
				}
			}
		})
	}
}

func handshake(b *testing.B, client, server *tls.Config) (resumed bool) {
	ours, theirs := net.Pipe()
	defer ours.Close()
	go func() {
		defer theirs.Close()
		_ = tls.Server(theirs, server).Handshake()
	}()
	conn := tls.Client(ours, client)
	if _, err := io.ReadAll(conn); err != nil { // The ticket arrives after the handshake.
		b.Fatal(err)
	}
	return conn.ConnectionState().DidResume
}
