package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/registry"
)

// The paths of the SPIFFE IDs: spiffe://CLUSTER/service/NAME, and spiffe://CLUSTER/node for health
// checks.
const (
	servicePath = "/service/"
	nodePath    = "/node"
)

// NodeName stands for spiffe://CLUSTER/node where the name of a service is expected.
// No service can have it.
const NodeName = "(node)"

func spiffeID(cluster, path string) *url.URL {
	return &url.URL{Scheme: "spiffe", Host: cluster, Path: path}
}

// nameIn returns the cluster in a certificate, and its service or [NodeName].
// It accepts only the exact form that the nodes issue.
func nameIn(c *x509.Certificate) (cluster, name string, _ error) {
	if len(c.URIs) == 1 && !c.IsCA {
		id := c.URIs[0]
		service, isService := strings.CutPrefix(id.Path, servicePath)
		switch {
		case id.String() != spiffeID(id.Host, id.Path).String():
			// The URI has another scheme, or further parts such as a query.
		case id.Path == nodePath:
			return id.Host, NodeName, nil
		case isService && registry.ValidateIdentity("", service) == nil:
			return id.Host, service, nil
		}
	}
	return "", "", errors.New("certificate must have exactly one URI SAN of the form spiffe://CLUSTER/service/NAME")
}

// IssuedCertificate is what a node returns for a certificate request.
// The certificates are in the PEM format.
type IssuedCertificate struct {
	Chain     string    `json:"chain"` // the certificate, and then its intermediates
	Roots     string    `json:"roots"` // all CAs that services trust
	ExpiresAt time.Time `json:"expires_at"`
}

// CertificateRequest is a new key that has no certificate yet. Each certificate needs a key of its
// own: anybody can get the latest certificate of a service by connecting to it, so a stolen key
// would work for as long as new certificates are issued for it.
type CertificateRequest struct {
	CSR string // in the PEM format
	key *ecdsa.PrivateKey
}

// NewCertificateRequest makes a key.
func NewCertificateRequest() (CertificateRequest, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return CertificateRequest{}, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})
	return CertificateRequest{CSR: string(csr), key: key}, err
}

// Complete joins the key with its certificate.
// It returns an error unless the certificate is valid now.
func (r CertificateRequest) Complete(issued IssuedCertificate) (*ServiceCertificate, error) {
	key, err := x509.MarshalPKCS8PrivateKey(r.key)
	if err != nil {
		return nil, err
	}
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	return parseServiceCertificate([]byte(issued.Chain), keyPEM, []byte(issued.Roots))
}

// ServiceCertificate is the certificate of a service with its key, and the CAs that the service
// trusts. It is immutable.
type ServiceCertificate struct {
	Name  string // of the service, or [NodeName]
	Pair  tls.Certificate
	Roots []*x509.Certificate

	cluster string
	pool    *x509.CertPool
	issuer  *x509.Certificate
	files   []file
}

func parseServiceCertificate(chain, key, roots []byte) (_ *ServiceCertificate, err error) {
	c := &ServiceCertificate{files: []file{
		publicFile(CAFile, roots),
		keyFile(KeyFile, key),
		publicFile(CertificateFile, chain),
	}}
	own, err := parseCertificates(chain)
	if err != nil {
		return nil, err
	}
	if c.Pair, err = tls.X509KeyPair(chain, key); err != nil {
		return nil, err
	}
	if c.Roots, err = parseCertificates(roots); err != nil {
		return nil, err
	}
	if c.cluster, c.Name, err = nameIn(own[0]); err != nil {
		return nil, err
	}
	c.Pair.Leaf = own[0]
	c.pool = poolOf(c.Roots)

	self, err := c.Verify(own, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, err
	}
	c.issuer = self.issuer
	return c, nil
}

// ExpiresAt returns when the certificate expires.
func (c *ServiceCertificate) ExpiresAt() time.Time { return c.Pair.Leaf.NotAfter }

// Peer is the other side of a connection between services.
type Peer struct {
	Name   string // of its service, or [NodeName]
	issuer *x509.Certificate
}

// Verify returns the peer that has sent the certificates of a handshake. There must be at least
// one. The peer's certificate must be valid now, and for the same cluster as c.
//
// Its direct issuer must be a trusted CA: Verify ignores the intermediates that the peer sends. So
// if services.crt also has the root of a company, other CAs under that root are not trusted.
func (c *ServiceCertificate) Verify(sent []*x509.Certificate, usage x509.ExtKeyUsage) (Peer, error) {
	cluster, name, err := nameIn(sent[0])
	if err != nil {
		return Peer{}, err
	}
	if cluster != c.cluster {
		return Peer{}, fmt.Errorf("certificate was issued for cluster %.80q, not %q", cluster, c.cluster)
	}
	chain, err := verify(sent[:1], c.pool, usage)
	if err != nil {
		return Peer{}, err
	}
	return Peer{Name: name, issuer: chain[len(chain)-1]}, nil
}

// Trusts reports whether the issuer of a peer is still among the CAs.
func (c *ServiceCertificate) Trusts(p Peer) bool {
	return slices.ContainsFunc(c.Roots, func(root *x509.Certificate) bool { return sameKey(root, p.issuer) })
}

// KeepsCAsOf reports whether c has the same issuer as an earlier certificate, and trusts all CAs
// that the earlier one has trusted.
func (c *ServiceCertificate) KeepsCAsOf(earlier *ServiceCertificate) bool {
	removed := func(root *x509.Certificate) bool { return !c.Trusts(Peer{issuer: root}) }
	return sameKey(c.issuer, earlier.issuer) && !slices.ContainsFunc(earlier.Roots, removed)
}

// Save replaces ca.crt, tls.key and tls.crt in a directory, in this order.
// It creates the directory if necessary.
func (c *ServiceCertificate) Save(dir string) error { return writeFiles(dir, nil, c.files...) }

// LoadServiceCertificate reads what [ServiceCertificate.Save] has written for a service. It returns
// nil if the files are missing, broken or expired. It returns an error if they are somebody else's,
// so that they are not overwritten.
func LoadServiceCertificate(dir, service string) (*ServiceCertificate, error) {
	chain, _ := textfile.ReadFile(filepath.Join(dir, CertificateFile))
	key, _ := textfile.ReadFile(filepath.Join(dir, KeyFile))
	roots, _ := textfile.ReadFile(filepath.Join(dir, CAFile))

	// A CA with a role is the CA of the cluster, so the directory belongs to that CA, a node or an
	// operator.
	foreign := identityIn(filepath.Join(dir, CAFile)).Role != ""
	if own, err := parseCertificates(chain); err == nil {
		_, name, _ := nameIn(own[0])
		foreign = foreign || name != service
	}
	if foreign {
		return nil, fmt.Errorf("refusing to overwrite certificates in %s that do not belong to service %s; "+
			"use a different directory", dir, service)
	}
	c, _ := parseServiceCertificate(chain, key, roots)
	return c, nil
}
