package auth

import (
	"crypto/x509"
	"net/url"
	"time"
)

// HealthCheckCertificate returns the certificate with which this node checks the health of
// instances that have an identity. d may be nil.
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
