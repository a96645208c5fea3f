package auth

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// DefaultServiceValidity is how long the certificate of a service lasts by default, and so how long
// the registry may be down.
const DefaultServiceValidity = 24 * time.Hour

var dnsLabel = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// SignService issues a certificate for a service, with the public key of a request in the PEM
// format. The name of the service must be in lower case. A wrong name or request is a
// [registry.InvalidError]. Other errors, such as [ErrNoServicesCA], say why this node can't sign.
func (d *NodeDir) SignService(service, request string, validity time.Duration) (IssuedCertificate, error) {
	if err := registry.ValidateIdentity("service", service); err != nil {
		return IssuedCertificate{}, err
	}
	template := &x509.Certificate{
		URIs:        []*url.URL{spiffeID(d.cluster, servicePath+service)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	// Some clients take the common name for a host name, so a name with dots could stand for
	// another service.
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

// publicKeyOf returns the key of a certificate request. No other part of the request gets into the
// certificate. A request for names that the template lacks is an error, because its sender expects
// a different certificate.
func publicKeyOf(text string, template *x509.Certificate) (crypto.PublicKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("must be a PEM-encoded certificate request")
	}
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, errors.New("malformed certificate request")
	}

	if asksForOtherNames(request, template) {
		names := append([]string{template.URIs[0].String()}, template.DNSNames...)
		return nil, fmt.Errorf("must not contain SANs other than %s; "+
			"you can omit all SANs because they are added automatically", strings.Join(names, ", "))
	}
	if !isAcceptedKey(request.PublicKey) {
		return nil, errors.New("key must be ECDSA (at least 256 bits), Ed25519 or RSA (2048 to 4096 bits)")
	}
	if request.CheckSignature() != nil {
		return nil, errors.New("signature does not match the public key in the request")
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
		err := fmt.Errorf("the services CA expired at %s and must be rotated", expiry.Format(time.RFC3339))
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
		return IssuedCertificate{}, fmt.Errorf("the CA in %s cannot issue this certificate: %w", ServicesCAFile, err)
	}
	return IssuedCertificate{
		Chain:     string(encodeCertificates(chain)),
		Roots:     string(encodeCertificates(ca.trusted)),
		ExpiresAt: leaf.NotAfter,
	}, nil
}
