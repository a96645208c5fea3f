package auth

import (
	"crypto/x509"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestNodeForgetsExpiredCertificatesOfClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		pki := t.TempDir()
		check(Init(pki, "", Subject{Role: RoleNode, Name: "n1"}))
		ca, err := OpenCA(pki, "")
		check(err)
		node, err := OpenNodeDir(pki+"/n1", slog.New(slog.DiscardHandler))
		check(err)
		for range 10 {
			time.Sleep(time.Hour)
			_, err := ca.Issue(Subject{Role: RoleOperator, Name: "job", Validity: 90 * time.Minute})
			check(err)
			pair, err := OpenKeyPair(pki + "/job")
			check(err)
			_, err = node.Identify([]*x509.Certificate{pair.Get().Leaf}, RoleOperator)
			check(err)
		}
		kept := 0
		for range node.certificates.Get().verified.Range {
			kept++
		}
		if kept != 2 {
			t.Errorf("the node keeps %d certificates, want the 2 that are still valid", kept)
		}
	})
}
