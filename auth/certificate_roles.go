package auth

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"
)

// The files of a node's or an operator's TLS directory. The first three have the names that a
// Kubernetes Secret uses.
const (
	CAFile          = "ca.crt" // one or more CAs
	CertificateFile = "tls.crt"
	KeyFile         = "tls.key"
	GossipKeysFile  = "gossip.keys" // only for nodes
)

// Role says whether the subject of a certificate is a node or an operator.
type Role string

// The roles.
const (
	RoleNode     Role = "node"     // may connect to the peer port, and has no permissions in the API
	RoleOperator Role = "operator" // has all permissions in the API
)

// uriScheme is the scheme of the URI SAN that contains the identity.
// It is not spiffe, so that no certificate for another system matches by chance.
const uriScheme = "muster"

// Identity is what a certificate says about its subject, in the URI SAN muster://CLUSTER/ROLE/NAME.
type Identity struct {
	Cluster string // a name that the operator has chosen; not the ID of the cluster
	Role    Role
	Name    string // only for logs and the history; the default is the common name
}

func (i Identity) uri() *url.URL {
	return &url.URL{Scheme: uriScheme, Host: i.Cluster, Path: "/" + string(i.Role) + "/" + i.Name}
}

// IdentityOf returns the identity in a certificate. It does not verify the certificate.
func IdentityOf(certificate *x509.Certificate) (Identity, error) {
	uris := slices.DeleteFunc(slices.Clone(certificate.URIs), func(u *url.URL) bool {
		return u.Scheme != uriScheme
	})
	if len(uris) == 1 {
		role, name, _ := strings.Cut(strings.TrimPrefix(uris[0].Path, "/"), "/")
		if uris[0].Host != "" && role != "" {
			name = cmp.Or(name, certificate.Subject.CommonName)
			return Identity{Cluster: uris[0].Host, Role: Role(role), Name: name}, nil
		}
	}
	return Identity{}, errors.New("certificate must have exactly one URI SAN of the form muster://CLUSTER/ROLE/NAME")
}

// requireIdentity returns the identity in a certificate, or an error unless it has this role in
// this cluster.
func requireIdentity(certificate *x509.Certificate, cluster string, role Role) (Identity, error) {
	identity, err := IdentityOf(certificate)
	switch {
	case err != nil:
		return Identity{}, err
	case identity.Cluster != cluster:
		return Identity{}, fmt.Errorf("certificate was issued for cluster %q, not %q", identity.Cluster, cluster)
	case identity.Role != role:
		return Identity{}, fmt.Errorf("certificate has role %q, expected %q", identity.Role, role)
	}
	return identity, nil
}

// VerifyNode returns an error unless a server has sent the certificate of a node of a cluster. It
// does not compare addresses. If roots is nil, it uses the CAs of the operating system.
func VerifyNode(sent []*x509.Certificate, roots *x509.CertPool, cluster string) error {
	if _, err := verify(sent, roots, x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	_, err := requireIdentity(sent[0], cluster, RoleNode)
	return err
}

// maxChain limits the certificates that one side of a connection sends.
// Anybody can send them, and each costs checks of signatures.
const maxChain = 4

// verify returns the chain from a certificate to a CA. If there are several, it returns the chain
// that expires last. The certificate is the first of the list; intermediates follow.
func verify(sent []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) ([]*x509.Certificate, error) {
	if len(sent) > maxChain {
		return nil, fmt.Errorf("certificate chain is too long: %d certificates, limit is %d", len(sent), maxChain)
	}
	chains, err := sent[0].Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: poolOf(sent[1:]),
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return nil, err
	}
	byExpiry := func(a, b []*x509.Certificate) int { return expiryOf(a).Compare(expiryOf(b)) }
	return slices.MaxFunc(chains, byExpiry), nil
}

// IsTLSError reports whether a connection has failed because one side has refused the TLS handshake
// of the other.
func IsTLSError(err error) bool {
	_, refused := errors.AsType[*tls.CertificateVerificationError](err)
	opErr, ok := errors.AsType[*net.OpError](err)
	gotAlert := ok && opErr.Op == "remote error" // This is how crypto/tls reports an alert.
	return refused || gotAlert
}

func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, certificate := range certificates {
		pool.AddCert(certificate)
	}
	return pool
}

// expiryOf returns when the first of some certificates expires.
func expiryOf(chain []*x509.Certificate) time.Time {
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	return slices.MinFunc(chain, byExpiry).NotAfter
}
