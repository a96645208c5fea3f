package client

import (
	"context"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/mtls"
)

// ErrNoCertificate indicates that the client has no valid certificate for its [Config.Identity].
// The returned error includes the cause. The client keeps trying to obtain a certificate in the
// background.
var ErrNoCertificate = mtls.ErrNoCertificate

// Identity returns the client's mTLS identity, or nil if none is configured. It exists to implement
// [lb.Source]; applications should use [Client.IdentityStatus] instead.
func (c *Client) Identity() any {
	if c.identity == nil {
		return nil // A nil pointer would make an interface that is not nil.
	}
	return c.identity
}

// openIdentity returns nil if the configuration has no identity.
func (c Config) openIdentity() (_ *mtls.Identity, err error) {
	if c.Identity == "" {
		return nil, nil
	}
	var saved *auth.ServiceCertificate
	if c.IdentityDir != "" {
		if saved, err = auth.LoadServiceCertificate(c.IdentityDir, c.Identity); err != nil {
			return nil, err
		}
	}
	return mtls.NewIdentity(c.Identity, saved), nil
}

// renewCertificate gets a certificate with a new key.
// If it can't save it, it returns both the certificate and an error.
func (c *Client) renewCertificate(ctx context.Context) (*auth.ServiceCertificate, error) {
	certificate, err := apiclient.RequestCertificate(ctx, c.calls, c.config.Identity)
	if err != nil {
		return nil, err
	}
	if c.config.IdentityDir != "" {
		err = certificate.Save(c.config.IdentityDir)
	}
	return certificate, err
}

// IdentityStatus describes the state of the certificate for [Config.Identity].
type IdentityStatus struct {
	ExpiresAt time.Time // when the certificate expires; zero until one is issued
	Failures  int       // number of consecutive failed renewals; consider alerting at 3
	Err       error     // error from the last renewal, or nil if it succeeded
}

// IdentityStatus returns the current state of the client's certificate. It returns the zero value
// if the client has no identity.
func (c *Client) IdentityStatus() (status IdentityStatus) {
	if id := c.identity; id != nil {
		s := id.State()
		status.Failures = s.Failures
		status.Err = s.Err
		if s.Certificate != nil {
			status.ExpiresAt = s.Certificate.ExpiresAt()
		}
	}
	return status
}
