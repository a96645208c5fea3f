package auth

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/textfile"
)

// CAKeyFile is the file with the key of the CA. It is in the same directory as the CA's [CAFile].
const CAKeyFile = "ca.key"

// caFiles are the files in the directory of a [CA].
var caFiles = []string{CAFile, CAKeyFile, GossipKeysFile, ServicesCAFile, ServicesKeyFile}

// DefaultCluster is the name of a cluster in its certificates, unless the operator chooses one.
// Clusters with CAs of their own can all have this name.
const DefaultCluster = "muster"

// How long certificates last by default. The certificate of a node lasts as long as its CA, because
// nothing renews it, and the cluster stops when it expires.
const (
	operatorValidity = 90 * 24 * time.Hour
	caValidity       = 10 * 365 * 24 * time.Hour

	// backdate is how long a certificate is valid before it is issued, for machines whose clocks
	// are behind.
	backdate = time.Hour
)

// roleCA is the role in the CA's own certificate, which records the name of the cluster.
// The role has no permissions.
const roleCA Role = "ca"

// Subject is a node or an operator who gets a TLS directory with a certificate.
type Subject struct {
	Role Role
	Name string // is also the name of the subject's directory

	// Hosts are the DNS names and IP addresses under which clients reach a node. If it is empty,
	// the node keeps the hosts of its previous certificate. Without such hosts, it gets the
	// loopback interface.
	Hosts []string

	Validity time.Duration // 0 means the default of the role
}

var (
	validSubjectName = regexp.MustCompile(`^[A-Za-z0-9_-][A-Za-z0-9._-]{0,62}$`)
	validClusterName = regexp.MustCompile(`^[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63}){0,5}$`)
	validHostName    = regexp.MustCompile(`^(\*\.)?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$`)
)

// Validate returns an error if no certificate can be issued to the subject.
func (s Subject) Validate() error {
	if !validSubjectName.MatchString(s.Name) || slices.Contains(caFiles, s.Name) {
		return fmt.Errorf("invalid name %q: must be 1 to 63 letters, digits, dots, dashes or underscores, "+
			"and usable as a directory name", s.Name)
	}
	for _, host := range s.Hosts {
		ip := net.ParseIP(host)
		if ip.IsUnspecified() {
			return fmt.Errorf("clients cannot connect to the unspecified address %s; "+
				"list the machine's actual addresses", host)
		}
		if ip == nil && !isDNSName(host) {
			return fmt.Errorf("invalid host %q: must be an IP address or DNS name, without a scheme or port", host)
		}
	}
	return nil
}

// isDNSName refuses a host of only digits and dots, because that is a mistyped IP address.
func isDNSName(host string) bool {
	return validHostName.MatchString(host) && strings.Trim(host, "0123456789.") != ""
}

// ValidateCluster returns an error unless a name can stand for a cluster in certificates.
func ValidateCluster(name string) error {
	if !validClusterName.MatchString(name) {
		return fmt.Errorf("invalid cluster name %q: use lowercase letters, digits, dashes and dots, as in a DNS name",
			name)
	}
	return nil
}

// CA issues the certificates of nodes and operators. Its directory contains its own certificate and
// key, the files that new nodes get a copy of (the gossip keys and the services' CA), and a TLS
// directory for each subject.
type CA struct {
	dir         string
	cluster     string
	certificate *x509.Certificate
	key         crypto.PrivateKey
	trusted     []byte // the certificates in ca.crt, without other blocks such as a key
}

// Init creates a CA for a cluster in a directory, and issues a certificate to each subject. The
// subjects and the name of the cluster must be valid; "" means [DefaultCluster]. If one of the
// files exists already, the error is an [fs.ErrExist]. After an error, no new file remains.
func Init(dir, cluster string, subjects ...Subject) (err error) {
	names := slices.Clone(caFiles)
	for _, s := range subjects {
		names = append(names, s.Name)
	}
	for _, name := range names {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return fmt.Errorf("%s: %w", filepath.Join(dir, name), fs.ErrExist)
		}
	}
	defer func() {
		if err == nil {
			return
		}
		for _, name := range names {
			_ = os.RemoveAll(filepath.Join(dir, name)) // The first error says more.
		}
	}()

	identity := Identity{Cluster: cmp.Or(cluster, DefaultCluster), Role: roleCA}
	certificate, key, err := new(CA).sign(&x509.Certificate{
		// The random suffix lets people tell two CAs apart during a rotation.
		Subject:        pkix.Name{CommonName: "Muster CA " + rand.Text()[:8]},
		URIs:           []*url.URL{identity.uri()},
		KeyUsage:       x509.KeyUsageCertSign,
		IsCA:           true,
		MaxPathLenZero: true,
	}, caValidity)
	if err != nil {
		return err
	}
	err = writeFiles(dir, nil,
		keyFile(CAKeyFile, key),
		publicFile(CAFile, certificate),
		keyFile(GossipKeysFile, newGossipKey()),
	)
	if err != nil {
		return err
	}

	ca, err := OpenCA(dir, cluster)
	if err != nil {
		return err
	}
	if err := ca.createServicesCA(); err != nil {
		return err
	}
	for _, s := range subjects {
		if _, err := ca.Issue(s); err != nil {
			return err
		}
	}
	return nil
}

// OpenCA opens the CA in a directory to issue certificates for a cluster.
// The name "" means the cluster that the CA was created for.
func OpenCA(dir, cluster string) (*CA, error) {
	certificatePath := filepath.Join(dir, CAFile)
	keyPath := filepath.Join(dir, CAKeyFile)
	certificates, err := readCertificates(certificatePath)
	if err != nil {
		return nil, err
	}
	key, err := textfile.ReadFile(keyPath)
	if err != nil {
		return nil, err
	}

	ca := &CA{dir: dir, trusted: encodeCertificates(certificates)}
	ca.certificate, ca.key = certificateOfKey(certificates, key)
	if ca.certificate == nil {
		return nil, fmt.Errorf("%s must contain the unencrypted private key of a CA certificate in %s",
			keyPath, certificatePath)
	}
	identity, _ := IdentityOf(ca.certificate) // A CA made by another tool has no identity.
	ca.cluster = cmp.Or(cluster, identity.Cluster, DefaultCluster)
	return ca, nil
}

// ErrHostsRequired is returned by [CA.Issue] when no hosts are given for a node and they cannot be
// read from its previous certificate.
var ErrHostsRequired = errors.New("specify at least one DNS name or IP address for the node")

// Issue writes the whole TLS directory of a valid subject, and returns the certificate. The
// directory gets a new key, and a copy of the CA's certificates. A node also gets copies of the
// gossip keys and of the services' CA. Issue changes nothing if the subject could not use the
// files.
func (ca *CA) Issue(s Subject) (*x509.Certificate, error) {
	if expiry := ca.certificate.NotAfter; time.Now().After(expiry) {
		return nil, fmt.Errorf("the CA in %s expired at %s; create a new one with 'muster tls init' (see "+
			"docs/guides/rotation.md)", ca.dir, expiry.Format(time.RFC3339))
	}

	dir := filepath.Join(ca.dir, s.Name)
	identity := Identity{Cluster: ca.cluster, Role: s.Role, Name: s.Name}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: s.Name},
		URIs:        []*url.URL{identity.uri()},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}

	needsPreviousHosts := s.Role == RoleNode && len(s.Hosts) == 0
	previous, err := readCertificates(filepath.Join(dir, CertificateFile))
	if err == nil {
		if old, _ := IdentityOf(previous[0]); old.Role != s.Role {
			return nil, fmt.Errorf("directory %s already contains a certificate with role %q; choose a different name",
				dir, old.Role)
		}
		template.DNSNames = previous[0].DNSNames
		template.IPAddresses = previous[0].IPAddresses
	} else if needsPreviousHosts && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; %w", err, ErrHostsRequired)
	}

	validity := operatorValidity
	files := []file{publicFile(CAFile, ca.trusted)}
	if s.Role == RoleNode {
		keys, err := textfile.ReadFile(filepath.Join(ca.dir, GossipKeysFile))
		if err != nil {
			return nil, err
		}
		services, err := ca.servicesFiles()
		if err != nil {
			return nil, err
		}
		validity = math.MaxInt64 // sign shortens it to the lifetime of the CA.
		files = append(files, services...)
		files = append(files, keyFile(GossipKeysFile, keys))
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		setHosts(template, s.Hosts)
	}

	certificate, key, err := ca.sign(template, cmp.Or(s.Validity, validity))
	if err != nil {
		return nil, err
	}
	files = append(files, keyFile(KeyFile, key), publicFile(CertificateFile, certificate))
	return template, writeFiles(dir, s.load, files...)
}

// load reads a TLS directory as the subject would.
func (s Subject) load(dir string) (err error) {
	if s.Role == RoleNode {
		_, err = OpenNodeDir(dir, slog.New(slog.DiscardHandler))
	} else {
		_, err = OpenKeyPair(dir)
	}
	if err != nil {
		return fmt.Errorf("the TLS files generated for %s failed to load, so nothing was written: %s",
			s.Name, strings.ReplaceAll(err.Error(), dir+string(filepath.Separator), ""))
	}
	return nil
}

// setHosts sets the names and addresses of a node's certificate; see [Subject.Hosts].
func setHosts(c *x509.Certificate, hosts []string) {
	if len(hosts) == 0 && len(c.DNSNames)+len(c.IPAddresses) > 0 {
		return
	}
	if len(hosts) == 0 {
		hosts = []string{"localhost", "127.0.0.1", "::1"}
	}

	c.DNSNames = nil
	c.IPAddresses = nil
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, strings.ToLower(host))
		}
	}
}

// sign completes a template, and returns its certificate and a new key in the PEM format. A CA that
// has no certificate yet creates a self-signed one. The keys use P-256, because browsers do not
// accept Ed25519.
func (ca *CA) sign(template *x509.Certificate, validity time.Duration) (certificatePEM, keyPEM []byte, _ error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}

	now := time.Now().Truncate(time.Second)
	template.NotBefore = now.Add(-backdate)
	template.NotAfter = now.Add(validity)
	template.BasicConstraintsValid = true

	issuer := ca.certificate
	issuerKey := ca.key
	if issuer == nil {
		issuer = template
		issuerKey = key
	}
	if template.NotAfter.After(issuer.NotAfter) {
		// Nobody accepts a certificate after its issuer has expired.
		template.NotAfter = issuer.NotAfter
	}

	certificate, err := x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), issuerKey)
	if err != nil {
		return nil, nil, err
	}
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	certificatePEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	keyPEM = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey})
	return certificatePEM, keyPEM, err
}

// identityIn returns the identity of the first certificate in a file, or else the zero value.
func identityIn(path string) (identity Identity) {
	if certificates, err := readCertificates(path); err == nil {
		identity, _ = IdentityOf(certificates[0])
	}
	return identity
}
