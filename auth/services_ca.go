package auth

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/registry"
)

// The files of the services' CA. They are in the directory of the cluster's CA, and are optional in a node's TLS
// directory.
const (
	ServicesCAFile  = "services.crt" // all CAs that services trust
	ServicesKeyFile = "services.key" // the key of the CA that signs
)

// DefaultServiceValidity is how long the certificate of a service lasts by default, and so how long the registry may be
// down.
const DefaultServiceValidity = 24 * time.Hour

// ErrNoServicesCA means that a node can't issue certificates to services.
var ErrNoServicesCA = errors.New("this node has no CA for services: " +
	"copy " + ServicesCAFile + " and " + ServicesKeyFile +
	", which 'muster tls init' makes, into the TLS directory of each node")

// servicesCA issues the certificates of services. It is one version of the files.
// Its methods are safe for concurrent use.
type servicesCA struct {
	cluster string
	trusted []*x509.Certificate
	chain   []*x509.Certificate // the issuer, and those of its parents that are in the file
	key     crypto.PrivateKey

	mu        sync.Mutex
	forChecks *ServiceCertificate // see [NodeDir.HealthCheckCertificate]
}

// ServicesStatus describes the services' CA of a node. It names a CA by a fingerprint of its public key.
type ServicesStatus struct {
	Issuer    string    `json:"issuer"`
	Trusted   []string  `json:"trusted"`    // sorted
	ExpiresAt time.Time `json:"expires_at"` // the first expiry in the chain of the issuer
}

// parseServicesCA returns nil if both files are missing. clusterCAs are the CAs of nodes and operators.
func (d *NodeDir) parseServicesCA(certificates, key []byte, clusterCAs []*x509.Certificate) (*servicesCA, error) {
	if certificates == nil && key == nil {
		return nil, nil
	}
	path := d.file(ServicesCAFile)
	if certificates == nil || key == nil {
		return nil, fmt.Errorf("%s and %s belong together, but one is missing", path, d.file(ServicesKeyFile))
	}
	trusted, err := parseCertificates(certificates)
	if err != nil {
		return nil, inFile(path, err)
	}
	for _, c := range trusted {
		if !c.IsCA {
			return nil, fmt.Errorf("%s: %q is not a CA", path, c.Subject)
		}
		vouchesForIt := func(clusterCA *x509.Certificate) bool {
			return sameKey(c, clusterCA) || signedBy(c, clusterCA)
		}
		if slices.ContainsFunc(clusterCAs, vouchesForIt) {
			return nil, fmt.Errorf("%s: %q verifies under %s, so its key could issue an operator's certificate: "+
				"use a separate CA, such as the one that 'muster tls init' makes for services", path, c.Subject, CAFile)
		}
	}

	issuer, parsedKey := certificateOfKey(trusted, key)
	if issuer == nil {
		return nil, fmt.Errorf("%s is not the unencrypted key of a CA in %s", d.file(ServicesKeyFile), path)
	}
	return &servicesCA{
		cluster: d.cluster,
		trusted: trusted,
		chain:   withParents(issuer, trusted),
		key:     parsedKey,
	}, nil
}

func sameKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// signedBy checks only the signature of c. It ignores times and constraints, which a renewal of the parent could
// change.
func signedBy(c, parent *x509.Certificate) bool {
	return parent.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// withParents returns the chain of a certificate, as far as the candidates have it.
func withParents(c *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{c}
	for len(chain) < maxChain {
		n := slices.IndexFunc(candidates, func(parent *x509.Certificate) bool {
			return !sameKey(c, parent) && signedBy(c, parent)
		})
		if n < 0 {
			break
		}
		c = candidates[n]
		chain = append(chain, c)
	}
	return chain
}

func fingerprint(c *x509.Certificate) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(c.RawSubjectPublicKeyInfo))
}

func fingerprints(certificates []*x509.Certificate) (sorted []string) {
	for _, c := range certificates {
		sorted = append(sorted, fingerprint(c))
	}
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// has reports whether a certificate has the key of one of the CAs. ca may be nil.
func (ca *servicesCA) has(c *x509.Certificate) bool {
	if ca == nil {
		return false
	}
	return slices.ContainsFunc(ca.trusted, func(other *x509.Certificate) bool { return sameKey(c, other) })
}

func (ca *servicesCA) status() *ServicesStatus {
	if ca == nil {
		return nil
	}
	return &ServicesStatus{
		Issuer:    fingerprint(ca.chain[0]),
		Trusted:   fingerprints(ca.trusted),
		ExpiresAt: expiryOf(ca.chain),
	}
}

var dnsLabel = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// SignService issues a certificate for a service, with the public key of a request in the PEM format. The name of the
// service must be in lower case. A wrong name or request is a [registry.InvalidError]. Other errors, such as
// [ErrNoServicesCA], say why this node can't sign.
func (d *NodeDir) SignService(service, request string, validity time.Duration) (IssuedCertificate, error) {
	if err := registry.ValidateIdentity("service", service); err != nil {
		return IssuedCertificate{}, err
	}
	template := &x509.Certificate{
		URIs:        []*url.URL{spiffeID(d.cluster, servicePath+service)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	// Some clients take the common name for a host name, so a name with dots could stand for another service.
	if dnsLabel.MatchString(service) {
		template.Subject.CommonName = service
		template.DNSNames = []string{service, service + ".service.muster"}
	}

	key, err := publicKeyOf(request, template)
	if err != nil {
		return IssuedCertificate{}, &registry.InvalidError{Field: "csr", Reason: err.Error()}
	}
	ca := d.certificates.Get().services
	if ca == nil {
		return IssuedCertificate{}, ErrNoServicesCA
	}
	return ca.sign(template, key, validity)
}

// publicKeyOf returns the key of a certificate request. No other part of the request gets into the certificate.
// A request for names that the template lacks is an error, because its sender expects a different certificate.
func publicKeyOf(text string, template *x509.Certificate) (crypto.PublicKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("must be a certificate request in the PEM format")
	}
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, errors.New("is not a valid certificate request")
	}

	if asksForOtherNames(request, template) {
		names := append([]string{template.URIs[0].String()}, template.DNSNames...)
		return nil, fmt.Errorf("asks for other names than %s; leave the names out", strings.Join(names, ", "))
	}
	if !isAcceptedKey(request.PublicKey) {
		return nil, errors.New("needs a key of ECDSA with at least 256 bits, " +
			"of Ed25519, or of RSA with 2048 to 4096 bits")
	}
	if request.CheckSignature() != nil {
		return nil, errors.New("is not signed with its own key")
	}
	return request.PublicKey, nil
}

// asksForOtherNames reports whether a request has a SAN that the template lacks.
func asksForOtherNames(request *x509.CertificateRequest, template *x509.Certificate) bool {
	if len(request.IPAddresses) > 0 || len(request.EmailAddresses) > 0 {
		return true
	}
	id := template.URIs[0].String()
	isOtherURI := func(u *url.URL) bool { return u.String() != id }
	isOtherDNSName := func(name string) bool { return !slices.Contains(template.DNSNames, name) }
	return slices.ContainsFunc(request.URIs, isOtherURI) || slices.ContainsFunc(request.DNSNames, isOtherDNSName)
}

// The accepted sizes of RSA keys. Shorter keys are weak, and longer ones make handshakes slow.
const (
	minRSABits = 2048
	maxRSABits = 4096
)

func isAcceptedKey(key crypto.PublicKey) bool {
	switch key := key.(type) {
	case *ecdsa.PublicKey:
		return key.Curve != elliptic.P224()
	case *rsa.PublicKey:
		return key.N.BitLen() >= minRSABits && key.N.BitLen() <= maxRSABits
	case ed25519.PublicKey:
		return true
	default:
		return false
	}
}

func (ca *servicesCA) sign(
	template *x509.Certificate,
	key crypto.PublicKey,
	validity time.Duration,
) (IssuedCertificate, error) {
	now := time.Now().Truncate(time.Second)
	expiry := expiryOf(ca.chain)
	if !now.Before(expiry) {
		err := fmt.Errorf("the services' CA has expired at %s: rotate it", expiry.Format(time.RFC3339))
		return IssuedCertificate{}, err
	}

	template.NotBefore = now.Add(-backdate)
	template.NotAfter = now.Add(min(validity, expiry.Sub(now)))
	template.Subject.Organization = []string{"Muster"}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	encoded, err := x509.CreateCertificate(rand.Reader, template, ca.chain[0], key, ca.key)
	if err != nil {
		return IssuedCertificate{}, err
	}
	leaf, err := x509.ParseCertificate(encoded)
	if err != nil {
		return IssuedCertificate{}, err
	}

	chain := append([]*x509.Certificate{leaf}, ca.chain...)
	if last := chain[len(chain)-1]; bytes.Equal(last.RawSubject, last.RawIssuer) {
		chain = chain[:len(chain)-1] // Peers have the root already.
	}
	// The new certificate can be invalid, for example because the CA has name constraints.
	if _, err := verify(chain, poolOf(ca.trusted), x509.ExtKeyUsageClientAuth); err != nil {
		return IssuedCertificate{}, fmt.Errorf("the CA in %s can't issue this certificate: %w", ServicesCAFile, err)
	}
	return IssuedCertificate{
		Chain:     string(encodeCertificates(chain)),
		Roots:     string(encodeCertificates(ca.trusted)),
		ExpiresAt: leaf.NotAfter,
	}, nil
}

// HealthCheckCertificate returns the certificate with which this node checks the health of instances that have an
// identity. d may be nil.
func (d *NodeDir) HealthCheckCertificate() (*ServiceCertificate, error) {
	if d == nil {
		return nil, ErrNoServicesCA
	}
	ca := d.certificates.Get().services
	if ca == nil {
		return nil, ErrNoServicesCA
	}

	const renewBefore = DefaultServiceValidity / 2
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if ca.forChecks != nil && time.Until(ca.forChecks.ExpiresAt()) > renewBefore {
		return ca.forChecks, nil
	}

	request, err := NewCertificateRequest()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		URIs:        []*url.URL{spiffeID(ca.cluster, nodePath)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	issued, err := ca.sign(template, request.key.Public(), DefaultServiceValidity)
	if err != nil {
		return nil, err
	}
	ca.forChecks, err = request.Complete(issued)
	return ca.forChecks, err
}

// servicesFiles returns services.crt and services.key, in this order, or nil if both are missing.
func (ca *CA) servicesFiles() ([]file, error) {
	certificates, certificatesErr := os.ReadFile(filepath.Join(ca.dir, ServicesCAFile))
	key, keyErr := os.ReadFile(filepath.Join(ca.dir, ServicesKeyFile))
	if errors.Is(certificatesErr, fs.ErrNotExist) && errors.Is(keyErr, fs.ErrNotExist) {
		return nil, nil
	}
	files := []file{publicFile(ServicesCAFile, certificates), keyFile(ServicesKeyFile, key)}
	return files, errors.Join(certificatesErr, keyErr)
}

// CopyServicesCA copies the services' CA into the TLS directories of the nodes in the CA's directory, and returns these
// directories. A rotation needs that, because [CA.Issue] would also replace the other files.
func (ca *CA) CopyServicesCA() (dirs []string, _ error) {
	files, err := ca.servicesFiles()
	if err != nil {
		return nil, err
	}
	if files == nil {
		return nil, fmt.Errorf("%s has no %s and %s: 'muster tls init' makes them",
			ca.dir, ServicesCAFile, ServicesKeyFile)
	}
	trusted, err := parseCertificates(files[0].content)
	issuer, _ := certificateOfKey(trusted, files[1].content)
	if err != nil || issuer == nil {
		return nil, fmt.Errorf("nothing was copied, because %s is not the key of a CA in %s",
			filepath.Join(ca.dir, ServicesKeyFile), ServicesCAFile)
	}

	entries, err := os.ReadDir(ca.dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		dir := filepath.Join(ca.dir, entry.Name())
		if identityIn(filepath.Join(dir, CertificateFile)).Role != RoleNode {
			continue
		}
		if err := writeFiles(dir, nil, files...); err != nil {
			return dirs, err
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}

func (ca *CA) createServicesCA() error {
	certificate, key, err := new(CA).sign(&x509.Certificate{
		Subject:        pkix.Name{CommonName: "Muster services " + rand.Text()[:8]},
		URIs:           []*url.URL{spiffeID(ca.cluster, "")},
		KeyUsage:       x509.KeyUsageCertSign,
		IsCA:           true,
		MaxPathLenZero: true,
	}, caValidity)
	if err != nil {
		return err
	}
	return writeFiles(ca.dir, nil, publicFile(ServicesCAFile, certificate), keyFile(ServicesKeyFile, key))
}
