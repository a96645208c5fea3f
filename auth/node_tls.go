package auth

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// NodeDir is the TLS directory with the certificates and the gossip keys of a node.
// Its methods are safe for concurrent use.
type NodeDir struct {
	path         string
	cluster      string // from the certificate at the start; reloaded ones must have the same name
	certificates *Files[nodeCertificates]
	gossipKeys   *Files[[][]byte]
}

// nodeCertificates is one version of the files, except for the gossip keys. The files are replaced
// together, so a node never uses a ca.crt that refuses the node's own certificate, or that accepts
// the services' CA.
type nodeCertificates struct {
	status    Status // without ReloadError and GossipKeys
	roots     *x509.CertPool
	verified  sync.Map // caches verifyClient: the raw bytes of a certificate -> the expiry of its chain
	api, peer *tls.Config
	services  *servicesCA // can be nil
}

// Status is what an operator must know about the TLS directory of a node.
type Status struct {
	LoadedAt    time.Time `json:"loaded_at"`              // when the certificates in use were loaded
	ExpiresAt   time.Time `json:"expires_at"`             // of the node's certificate
	CAExpiresAt time.Time `json:"ca_expires_at"`          // the first expiry among the CAs in its chain
	ReloadError string    `json:"reload_error,omitempty"` // why a changed file can't be used; the next start would fail
	GossipKeys  []string  `json:"gossip_keys"`            // their fingerprints; the first key encrypts

	Services *ServicesStatus `json:"services,omitempty"` // nil if the node has no CA for services
}

// OpenNodeDir reads the TLS directory of a node. The error names the file that is missing or wrong.
// Mistakes that do not stop the node are logged.
func OpenNodeDir(path string, log *slog.Logger) (d *NodeDir, err error) {
	d = &NodeDir{path: path}
	required := []string{d.file(CAFile), d.file(CertificateFile), d.file(KeyFile)}
	optional := []string{d.file(ServicesCAFile), d.file(ServicesKeyFile)}
	d.certificates, err = openWithOptional(d.parseCertificates, required, optional)
	if err == nil {
		d.gossipKeys, err = openFiles(d.parseGossipKeys, d.file(GossipKeysFile))
	}
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%w; use one of the per-node TLS directories created by 'muster tls init', such as pki/n1",
			err)
	}
	if err != nil {
		return nil, err
	}

	const readableByAll = 0o004
	for _, name := range []string{KeyFile, GossipKeysFile, ServicesKeyFile} {
		if info, err := os.Stat(d.file(name)); err == nil && info.Mode().Perm()&readableByAll != 0 {
			log.Warn("key file is world-readable", "file", d.file(name), "hint", "set its mode to 0600 or 0640")
		}
	}
	if _, err := os.Stat(d.file(CAKeyFile)); err == nil {
		log.Warn("found CA private key in the node's TLS directory", "file", d.file(CAKeyFile),
			"hint", "nodes do not need this key; keep it on another machine")
	}
	return d, nil
}

func (d *NodeDir) file(name string) string { return filepath.Join(d.path, name) }

// Reload reads the files again; see [Files.Reload]. New connections use the new certificates.
func (d *NodeDir) Reload(log *slog.Logger) (gossipKeysChanged bool) {
	d.certificates.Reload(log)
	return d.gossipKeys.Reload(log)
}

// parseCertificates gets the contents of the required and then the optional files, in the order of
// [OpenNodeDir].
func (d *NodeDir) parseCertificates(contents [][]byte) (*nodeCertificates, error) {
	caCerts, err := parseCertificates(contents[0])
	if err != nil {
		return nil, inFile(d.file(CAFile), err)
	}
	pair, own, err := parseKeyPair(d.path, contents[1], contents[2])
	if err != nil {
		return nil, err
	}
	roots := poolOf(caCerts)
	chain, err := d.verifyOwn(own, roots)
	if err != nil {
		return nil, inFile(d.file(CertificateFile), err)
	}

	issuers := chain[min(1, len(chain)-1):] // A self-signed certificate is its own issuer.
	c := &nodeCertificates{
		roots: roots,
		status: Status{
			LoadedAt:    time.Now().UTC(),
			ExpiresAt:   chain[0].NotAfter,
			CAExpiresAt: expiryOf(issuers),
		},
	}
	c.services, err = d.parseServicesCA(contents[3], contents[4], slices.Concat(caCerts, chain))
	if err != nil {
		return nil, err
	}
	c.status.Services = c.services.status()

	// VerifyConnection takes the place of the verification by crypto/tls, which has no limit for
	// the length of a chain. Session tickets are off, so that each connection is verified with the
	// current CAs.
	c.api = &tls.Config{
		MinVersion:                  tls.VersionTLS12,
		Certificates:                []tls.Certificate{*pair},
		NextProtos:                  []string{"http/1.1"},
		ClientAuth:                  tls.RequestClientCert,
		ClientCAs:                   roots,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return nil
			}
			return c.verifyClient(s.PeerCertificates)
		},
	}

	c.peer = c.api.Clone()
	c.peer.MinVersion = tls.VersionTLS13
	c.peer.NextProtos = nil
	c.peer.ClientAuth = tls.RequireAnyClientCert
	c.peer.InsecureSkipVerify = true // VerifyConnection compares the identity instead of the address.
	c.peer.VerifyConnection = func(s tls.ConnectionState) error {
		err := VerifyNode(s.PeerCertificates, roots, d.cluster)
		if err == nil {
			err = c.verifyClient(s.PeerCertificates)
		}
		if err != nil {
			return &tls.CertificateVerificationError{Err: err}
		}
		return nil
	}
	return c, nil
}

// verifyClient checks that a CA has issued a certificate for client authentication, and that it is
// valid now.
func (c *nodeCertificates) verifyClient(sent []*x509.Certificate) error {
	if until, ok := c.verified.Load(string(sent[0].Raw)); ok {
		if len(sent) <= maxChain && time.Now().Before(until.(time.Time)) {
			return nil
		}
	}

	// parseServicesCA refuses a services' CA that verifies under ca.crt. But it can't see that if
	// the files lack an intermediate between the two, and a client could send that intermediate.
	if slices.ContainsFunc(sent, c.services.has) {
		return errors.New("certificate was issued by the services CA, not the cluster CA")
	}
	chain, err := verify(sent, c.roots, x509.ExtKeyUsageClientAuth)
	if err == nil {
		c.forgetExpired()
		c.verified.Store(string(sent[0].Raw), expiryOf(chain))
	}
	return err
}

// forgetExpired keeps the cache small if operators keep getting new certificates with short
// lifetimes.
func (c *nodeCertificates) forgetExpired() {
	now := time.Now()
	for certificate, until := range c.verified.Range {
		if now.After(until.(time.Time)) {
			c.verified.Delete(certificate)
		}
	}
}

// verifyOwn checks the certificate of this node as other nodes will. It returns the chain to a CA.
func (d *NodeDir) verifyOwn(own []*x509.Certificate, roots *x509.CertPool) ([]*x509.Certificate, error) {
	if d.certificates == nil { // This is the first load.
		identity, _ := IdentityOf(own[0]) // requireIdentity returns the error.
		d.cluster = identity.Cluster
	}
	if _, err := requireIdentity(own[0], d.cluster, RoleNode); err != nil {
		return nil, err
	}
	chain, err := verify(own, roots, x509.ExtKeyUsageServerAuth)
	if err == nil {
		_, err = verify(own, roots, x509.ExtKeyUsageClientAuth)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; the certificate must be issued by a CA in %s and be valid for both server and "+
			"client authentication", err, CAFile)
	}
	return chain, nil
}

// APIConfig returns the configuration of the API's port. Each handshake uses the current files. A
// client may send a certificate; see [NodeDir.Identify].
func (d *NodeDir) APIConfig() *tls.Config {
	return &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return d.certificates.Get().api, nil
		},
	}
}

// PeerConfig returns the configuration for either side of a connection between nodes.
// It accepts only nodes of this cluster.
func (d *NodeDir) PeerConfig() *tls.Config { return d.certificates.Get().peer }

// Identify returns the identity of a client with a role in this cluster, or the reason why it has
// none. sent has the certificates from the client's handshake, at least one. A connection can last
// long, so Identify verifies them again, with the current time and the current CAs.
func (d *NodeDir) Identify(sent []*x509.Certificate, role Role) (Identity, error) {
	if d.certificates.Get().verifyClient(sent) != nil {
		return Identity{}, errors.New("certificate has expired or its CA is no longer trusted")
	}
	return requireIdentity(sent[0], d.cluster, role)
}

// Status returns the status of the files, without reading them. It is nil if d is nil.
func (d *NodeDir) Status() *Status {
	if d == nil {
		return nil
	}
	s := d.certificates.Get().status
	s.ReloadError = cmp.Or(d.certificates.reloadError(), d.gossipKeys.reloadError())
	for _, key := range d.GossipKeys() {
		s.GossipKeys = append(s.GossipKeys, fmt.Sprintf("%.4x", sha256.Sum256(key)))
	}
	return &s
}

// Err returns an error if the certificate of the node or its CA has expired.
// It returns nil if d is nil.
func (d *NodeDir) Err() error {
	s := d.Status()
	if s == nil {
		return nil
	}
	if time.Now().After(s.CAExpiresAt) {
		return fmt.Errorf("a CA in the node's certificate chain expired at %s; renew or rotate that CA",
			s.CAExpiresAt.Format(time.RFC3339))
	}
	if time.Now().After(s.ExpiresAt) {
		return fmt.Errorf("the node's certificate expired at %s; renew it with 'muster tls issue'",
			s.ExpiresAt.Format(time.RFC3339))
	}
	return nil
}
