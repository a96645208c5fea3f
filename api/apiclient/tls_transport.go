package apiclient

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

const (
	dialTimeout = 2 * time.Second

	// handshakeTimeout is long, because many clients may connect at the same time.
	// Each call has its own limit.
	handshakeTimeout = 10 * time.Second

	continueTimeout = 2 * time.Second // for the response to Expect: 100-continue
	idleConnTimeout = 90 * time.Second
	maxIdleConns    = 8 // for each node, so that concurrent calls do not need new handshakes all the time
)

// newTransport returns a transport that uses only HTTP/1, where a request that times out closes its
// connection. So it needs no pings.
func newTransport(secure *tls.Config) *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig:       secure,
		TLSHandshakeTimeout:   handshakeTimeout,
		ExpectContinueTimeout: continueTimeout,
		IdleConnTimeout:       idleConnTimeout,
		MaxIdleConnsPerHost:   maxIdleConns,
	}
}

// tlsTransport sends the requests of a client that has HTTPS addresses.
//
// It verifies a configured address by its name, as usual. It verifies a discovered address by the
// identity in the certificate: a node of the same cluster as those at the configured addresses. The
// certificate of a node need not contain the address that it advertises, and another cluster with
// the same CA may have got that address.
type tlsTransport struct {
	base        *http.Transport
	credentials *credentials
	configured  []*url.URL
	dialer      *dialer // can be nil

	mu                 sync.Mutex
	files              tlsFiles        // with which the transports were made
	byName, byIdentity *http.Transport // nil until the first request
}

func (t *tlsTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	byName, byIdentity := t.transports()
	if !slices.ContainsFunc(t.configured, func(u *url.URL) bool { return strings.EqualFold(u.Host, r.URL.Host) }) {
		return byIdentity.RoundTrip(r)
	}
	response, err := byName.RoundTrip(r)
	if err == nil && response.TLS != nil && response.Header.Get(api.HeaderCluster) != "" {
		if identity, err := auth.IdentityOf(response.TLS.PeerCertificates[0]); err == nil {
			t.credentials.clusterName.Store(&identity.Cluster)
		}
	}
	return response, err
}

// transports returns the transports for the current files.
// After a change of the files, no request uses an old connection.
func (t *tlsTransport) transports() (byName, byIdentity *http.Transport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	files := t.credentials.current().tlsFiles
	if t.byName != nil && files == t.files {
		return t.byName, t.byIdentity
	}
	t.closeIdle()
	t.files = files
	t.byName = t.base.Clone()
	t.byIdentity = t.base.Clone()
	config := cmp.Or(t.byName.TLSClientConfig, new(tls.Config)) // a copy
	// A configuration that another transport has used may offer HTTP/2.
	config.NextProtos = nil
	config.RootCAs = cmp.Or(files.caPool, config.RootCAs)
	if files.keyPair != nil {
		// With Certificates, Go would send none if the node has another CA, and the node's refusal
		// would not say why.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return files.keyPair, nil
		}
	}
	t.byName.TLSClientConfig = config
	t.byIdentity.TLSClientConfig = t.verifyingIdentity(config)
	return t.dialer.attach(t.byName), t.dialer.attach(t.byIdentity)
}

// verifyingIdentity returns a configuration that compares the identity of a server instead of its
// name.
func (t *tlsTransport) verifyingIdentity(byName *tls.Config) *tls.Config {
	if byName.InsecureSkipVerify { // The user does the verification.
		return byName
	}
	config := byName.Clone()
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(s tls.ConnectionState) error {
		cluster := t.credentials.clusterName.Load()
		if cluster == nil {
			return errors.New("cannot verify discovered node: cluster name is not known yet " +
				"(no node certificate received from any configured address)")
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

// CloseIdleConnections is called by [http.Client.CloseIdleConnections].
func (t *tlsTransport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closeIdle()
}

func (t *tlsTransport) closeIdle() {
	if t.byName != nil {
		t.byName.CloseIdleConnections()
		t.byIdentity.CloseIdleConnections()
	}
}

// TLSError means that a node runs, but does not match the TLS settings of the client.
type TLSError struct {
	Err    error
	Advice string // what to do

	needsCA bool // the advice ends with the CA, so that the name of its setting can follow
}

func (e *TLSError) Error() string { return e.Err.Error() + "; " + e.Advice }

func (e *TLSError) Unwrap() error { return e.Err }

func newPlainHTTPError() *TLSError {
	const advice = "use https:// and specify the cluster's ca.crt"
	return &TLSError{Err: errors.New("node requires TLS"), Advice: advice, needsCA: true}
}

// explainTLS returns a [TLSError] for the usual errors of TLS, and otherwise the error itself.
func explainTLS(err error) error {
	switch alert, _ := errors.AsType[*net.OpError](err); {
	case is[x509.UnknownAuthorityError](err):
		return &TLSError{Err: err, Advice: "specify the cluster's ca.crt", needsCA: true}
	case is[x509.HostnameError](err):
		return &TLSError{
			Err:    err,
			Advice: "use a host name listed in the certificate, or add the missing name with 'muster tls issue'",
		}
	case is[x509.CertificateInvalidError](err):
		return &TLSError{
			Err:    err,
			Advice: "renew the node's certificate with 'muster tls issue', or check this machine's clock",
		}
	case errors.Is(err, http.ErrSchemeMismatch):
		return &TLSError{Err: err, Advice: "the node does not have TLS enabled, so use http://"}
	case alert != nil && alert.Op == "remote error":
		return &TLSError{Err: err, Advice: "the node may not trust the CA that issued this client's certificate"}
	case auth.IsTLSError(err):
		return &TLSError{Err: err, Advice: "check the node's certificate"}
	default:
		return err
	}
}

// wrapProxyError adds the proxy of a request to its error, unless a node has sent the error. The
// proxy usually comes from the environment, so the user may not know of it and would look for the
// fault at the node.
func (c *Client) wrapProxyError(r *http.Request, err error) error {
	problem, _ := errors.AsType[*api.Problem](err)
	sentByNode := problem != nil && problem.Code != ""
	if c.base == nil || c.base.Proxy == nil || sentByNode {
		return err
	}
	proxy, _ := c.base.Proxy(r)
	if proxy == nil {
		return err
	}
	// The URL of the proxy may contain a password.
	return fmt.Errorf("request via proxy %s (see HTTP_PROXY, HTTPS_PROXY and NO_PROXY): %w", proxy.Host, err)
}
