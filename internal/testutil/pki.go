package testutil

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/auth"
)

// NewPKI returns a directory as 'muster tls init' writes it, with the TLS directories "operator" and "n1" to "n3" for
// loopback.
func NewPKI(t testing.TB) string {
	t.Helper()
	dir, subjects := t.TempDir(), []auth.Subject{{Role: auth.RoleOperator, Name: "operator"}}
	for _, name := range []string{"n1", "n2", "n3"} {
		subjects = append(subjects, auth.Subject{Role: auth.RoleNode, Name: name})
	}
	if err := auth.Init(dir, "", subjects...); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Issue issues a certificate for a cluster with the CA in a directory, and returns the TLS directory of the subject.
func Issue(t testing.TB, pki, cluster string, subject auth.Subject) string {
	t.Helper()
	ca, err := auth.OpenCA(pki, cluster)
	if err == nil {
		_, err = ca.Issue(subject)
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(pki, subject.Name)
}

// NodeDir opens the directory of n1 in one of [NewPKI].
func NodeDir(t testing.TB, pki string) *auth.NodeDir {
	t.Helper()
	dir, err := auth.OpenNodeDir(filepath.Join(pki, "n1"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// ServiceCertificate returns a certificate that n1 issues to a service.
func ServiceCertificate(t testing.TB, pki, service string) *auth.ServiceCertificate {
	t.Helper()
	request, requestErr := auth.NewCertificateRequest()
	issued, signErr := NodeDir(t, pki).SignService(service, request.CSR, auth.DefaultServiceValidity)
	certificate, err := request.Complete(issued)
	if err := cmp.Or(requestErr, signErr, err); err != nil {
		t.Fatal(err)
	}
	return certificate
}

// Concatenate replaces a file with the contents of others.
func Concatenate(t testing.TB, to string, from ...string) {
	t.Helper()
	var all []byte
	for _, path := range from {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, content...)
	}
	WriteFile(t, to, string(all))
}

// WriteFile replaces a file.
func WriteFile(t testing.TB, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}
