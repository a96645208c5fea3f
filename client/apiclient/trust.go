package apiclient

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

// trust decides how a client verifies the nodes.
//
// It verifies a configured address by its name, as usual. It verifies a discovered address by the
// identity in the certificate: a node of the same cluster as those at the configured addresses. The
// certificate of a node need not contain the address that it advertises, and another cluster with
// the same CA may have got that address.
type trust struct {
	base        *tls.Config // see [Options.TLS]; can be nil
	credentials *credentials
	configured  []*url.URL
}

func (t *trust) isConfigured(node *url.URL) bool {
	return slices.ContainsFunc(t.configured, func(u *url.URL) bool { return strings.EqualFold(u.Host, node.Host) })
}

// learnClusterName remembers the cluster in the certificate of a node at a configured address.
func (t *trust) learnClusterName(node *url.URL, response *http.Response) {
	isSecureNode := response.TLS != nil && response.Header.Get(api.HeaderCluster) != ""
	if !isSecureNode || !t.isConfigured(node) {
		return
	}
	if identity, err := auth.IdentityOf(response.TLS.PeerCertificates[0]); err == nil {
		t.credentials.clusterName.Store(&identity.Cluster)
	}
}

// configFor returns a new configuration for a connection to a node.
func (t *trust) configFor(node *url.URL, files tlsFiles) *tls.Config {
	config := cmp.Or(t.base.Clone(), new(tls.Config))
	config.NextProtos = nil // Another transport may have set them.
	config.RootCAs = cmp.Or(files.caPool, config.RootCAs)
	if files.keyPair != nil {
		// With Certificates, Go would send none if the node has another CA, and the node's refusal
		// would not say why.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return files.keyPair, nil
		}
	}
	if t.isConfigured(node) {
		return config
	}
	return t.verifyingIdentity(config)
}

// verifyingIdentity returns a configuration that compares the identity of a server instead of its
// name.
func (t *trust) verifyingIdentity(byName *tls.Config) *tls.Config {
	if byName.InsecureSkipVerify { // The user does the verification.
		return byName
	}
	config := byName.Clone()
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(s tls.ConnectionState) error {
		cluster := t.credentials.clusterName.Load()
		if cluster == nil {
			return errors.New("it can't be verified, because no configured address has shown the certificate of a node")
		}
		if err := auth.VerifyNode(s.PeerCertificates, byName.RootCAs, *cluster); err != nil {
			return &tls.CertificateVerificationError{Err: err}
		}
		if byName.VerifyConnection == nil {
			return nil
		}
		return byName.VerifyConnection(s)
	}
	return config
}

// TLSError means that a node runs, but does not match the TLS settings of the client.
type TLSError struct {
	Err    error
	Advice string // what to do
}

func (e *TLSError) Error() string { return e.Err.Error() + "; " + e.Advice }

func (e *TLSError) Unwrap() error { return e.Err }

var errPlainHTTP = &TLSError{
	Err:    errors.New("the node requires TLS"),
	Advice: "use https:// with --ca-file, and a token or --tls-dir",
}

// explainTLS returns a [TLSError] for the usual errors of TLS, and otherwise the error itself.
func explainTLS(err error) error {
	switch alert, _ := errors.AsType[*net.OpError](err); {
	case is[x509.UnknownAuthorityError](err):
		return &TLSError{err, "give the ca.crt of the cluster with --ca-file or " + EnvCAFile}
	case is[x509.HostnameError](err):
		return &TLSError{err, "use a name that the certificate has, or add this one with 'muster tls issue'"}
	case is[x509.CertificateInvalidError](err):
		return &TLSError{
			Err:    err,
			Advice: "renew the node's certificate with 'muster tls issue', or correct the clock of this machine",
		}
	case errors.Is(err, http.ErrSchemeMismatch):
		return &TLSError{err, "the node does not use TLS, so use http://"}
	case alert != nil && alert.Op == "remote error":
		return &TLSError{err, "the node may not trust the CA of this client's certificate"}
	case auth.IsTLSError(err):
		return &TLSError{err, "check the certificate of the node"}
	default:
		return err
	}
}
