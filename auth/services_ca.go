package auth

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/textfile"
)

// The files of the services' CA. They are in the directory of the cluster's CA, and are optional in
// a node's TLS directory.
const (
	ServicesCAFile  = "services.crt" // all CAs that services trust
	ServicesKeyFile = "services.key" // the key of the CA that signs
)

// ErrNoServicesCA means that a node can't issue certificates to services.
var ErrNoServicesCA = errors.New("this node does not have the services CA; " +
	"copy " + ServicesCAFile + " and " + ServicesKeyFile +
	" (created by 'muster tls init') into each node's TLS directory")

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

// ServicesStatus describes the services' CA of a node.
// It names a CA by a fingerprint of its public key.
type ServicesStatus struct {
	Issuer    string    `json:"issuer"`
	Trusted   []string  `json:"trusted"`    // sorted
	ExpiresAt time.Time `json:"expires_at"` // the first expiry in the chain of the issuer
}

// parseServicesCA returns nil if both files are missing.
// clusterCAs are the CAs of nodes and operators.
func (d *NodeDir) parseServicesCA(certificates, key []byte, clusterCAs []*x509.Certificate) (*servicesCA, error) {
	if certificates == nil && key == nil {
		return nil, nil
	}
	path := d.file(ServicesCAFile)
	if certificates == nil || key == nil {
		return nil, fmt.Errorf("found only one of %s and %s; both are required", path, d.file(ServicesKeyFile))
	}
	trusted, err := parseCertificates(certificates)
	if err != nil {
		return nil, inFile(path, err)
	}
	for _, c := range trusted {
		if !c.IsCA {
			return nil, fmt.Errorf("%s: %q is not a CA certificate", path, c.Subject)
		}
		vouchesForIt := func(clusterCA *x509.Certificate) bool {
			return sameKey(c, clusterCA) || signedBy(c, clusterCA)
		}
		if slices.ContainsFunc(clusterCAs, vouchesForIt) {
			return nil, fmt.Errorf("%s: %q chains to a CA in %s and could therefore issue operator certificates; "+
				"use a separate CA, such as the services CA created by 'muster tls init'", path, c.Subject, CAFile)
		}
	}

	issuer, parsedKey := certificateOfKey(trusted, key)
	if issuer == nil {
		return nil, fmt.Errorf("%s must contain the unencrypted private key of a CA certificate in %s",
			d.file(ServicesKeyFile), path)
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

// signedBy checks only the signature of c. It ignores times and constraints, which a renewal of the
// parent could change.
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

// servicesFiles returns services.crt and services.key, in this order, or nil if both are missing.
func (ca *CA) servicesFiles() ([]file, error) {
	certificates, certificatesErr := textfile.ReadFile(filepath.Join(ca.dir, ServicesCAFile))
	key, keyErr := textfile.ReadFile(filepath.Join(ca.dir, ServicesKeyFile))
	if errors.Is(certificatesErr, fs.ErrNotExist) && errors.Is(keyErr, fs.ErrNotExist) {
		return nil, nil
	}
	files := []file{publicFile(ServicesCAFile, certificates), keyFile(ServicesKeyFile, key)}
	return files, errors.Join(certificatesErr, keyErr)
}

// CopyServicesCA copies the services' CA into the TLS directories of the nodes in the CA's
// directory, and returns these directories. A rotation needs that, because [CA.Issue] would also
// replace the other files.
func (ca *CA) CopyServicesCA() (dirs []string, _ error) {
	files, err := ca.servicesFiles()
	if err != nil {
		return nil, err
	}
	if files == nil {
		return nil, fmt.Errorf("directory %s does not contain %s and %s; create them with 'muster tls init'",
			ca.dir, ServicesCAFile, ServicesKeyFile)
	}
	trusted, err := parseCertificates(files[0].content)
	issuer, _ := certificateOfKey(trusted, files[1].content)
	if err != nil || issuer == nil {
		return nil, fmt.Errorf("%s does not match any CA certificate in %s; nothing was copied",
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
