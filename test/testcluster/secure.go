package testcluster

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"sync"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

// Secure is a flag for the processes of a secure cluster. Each gets a directory in [Process.PKI] as its --tls-dir. The
// requests of this package then have the operator's certificate, unless they have a token.
const Secure = "--tls-dir=PKI/NODE"

// operators has the operator's TLS directory for the HTTP address of each secure node, so that a URL is enough for
// [Send].
var operators sync.Map

// issueCertificate creates the TLS directory of the node and returns it.
// The first node of a cluster also creates the CA.
func (p *Process) issueCertificate() string {
	p.t.Helper()
	err := auth.Init(p.PKI, "", auth.Subject{Role: auth.RoleOperator, Name: "operator"})
	if err != nil && !errors.Is(err, fs.ErrExist) {
		p.t.Fatal(err)
	}
	ca, err := auth.OpenCA(p.PKI, "")
	if err == nil {
		_, err = ca.Issue(auth.Subject{Role: auth.RoleNode, Name: p.Name})
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return filepath.Join(p.PKI, p.Name)
}

// OperatorDir returns the directory with the operator's certificate of a secure node.
func (p *Process) OperatorDir() string { return filepath.Join(p.PKI, "operator") }

// setHTTP sets the base URL for an address.
func (p *Process) setHTTP(address string) {
	p.HTTP = "http://" + address
	if p.PKI != "" {
		p.HTTP = "https://" + address
		operators.Store(address, p.OperatorDir())
	}
}

// ClientTLS returns a configuration that trusts the current CAs in a directory, and has no certificate. It expects the
// name localhost at every address, because the certificates do not have the addresses in network namespaces.
func ClientTLS(dir string) (*tls.Config, error) {
	caPool, err := auth.OpenCAPool(filepath.Join(dir, auth.CAFile))
	return &tls.Config{RootCAs: caPool.Get(), ServerName: "localhost"}, err
}

// tlsFor returns the configuration for a request with the current files, or nil if the node is insecure.
func tlsFor(request *http.Request) (*tls.Config, error) {
	dir, ok := operators.Load(request.URL.Host)
	if !ok || request.URL.Scheme != "https" {
		return nil, nil
	}
	config, err := ClientTLS(dir.(string))
	if err != nil || request.Header.Get("Authorization") != "" {
		return config, err
	}
	pair, err := auth.OpenKeyPair(dir.(string))
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair.Get(), nil }
	return config, err
}

// CreateToken creates a token at the secure node with a base URL.
func CreateToken(t testing.TB, node, name string, permissions auth.Permissions) (token api.CreatedToken) {
	t.Helper()
	// The type can always be encoded.
	body, _ := json.Marshal(api.CreateTokenRequest{Name: name, Permissions: permissions})
	pollOrFail(t, func(ctx context.Context) error {
		response, err := Do(ctx, http.MethodPost, node+api.PathTokens, string(body))
		if err == nil && (response.Decode(&token) != nil || token.Secret == "") {
			err = fmt.Errorf("create a token: %d %s", response.Status, response.Body)
		}
		return err
	})
	return token
}
