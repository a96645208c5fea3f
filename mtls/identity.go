package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
)

// ErrNoCertificate means that this process has no valid certificate. The error says why.
var ErrNoCertificate = errors.New("no valid certificate")

// Identity holds the current certificate of a service. Its methods are safe for concurrent use.
type Identity struct {
	name       string
	state      atomic.Pointer[State]
	renewNow   chan struct{}
	earlyLimit *rate.Limiter
}

// State is the state of an [Identity] from one try to renew its certificate until the next.
// Do not change it.
type State struct {
	Certificate *auth.ServiceCertificate // nil before the first one; it may have expired
	Failures    int                      // how many renewals in a row have failed
	Err         error                    // the error of the last renewal

	generation int
	renewing   atomic.Bool   // whether an early renewal was requested
	replaced   chan struct{} // closed when there is a newer state
}

func (s *State) isValid() bool {
	return s.Certificate != nil && time.Now().Before(s.Certificate.ExpiresAt())
}

// NewIdentity returns the identity of a service. The certificate may be nil.
func NewIdentity(service string, certificate *auth.ServiceCertificate) *Identity {
	id := &Identity{
		name:       service,
		renewNow:   make(chan struct{}, 1),
		earlyLimit: rate.NewLimiter(rate.Every(earlyRenewalInterval), earlyRenewals),
	}
	id.state.Store(&State{Certificate: certificate, replaced: make(chan struct{})})
	return id
}

// FixedIdentity returns an identity that is never renewed.
func FixedIdentity(certificate *auth.ServiceCertificate) *Identity {
	id := NewIdentity(certificate.Name, certificate)
	id.earlyLimit.SetBurst(0)
	return id
}

// IdentityOf returns the identity of an lb.Source, or nil if it has none. It panics if a wrapper of
// the source returns a value of another type, which must not turn off mutual TLS.
func IdentityOf(source interface{ Identity() any }) *Identity {
	if id := source.Identity(); id != nil {
		return id.(*Identity)
	}
	return nil
}

// Name returns the name of the service, or "" if id is nil.
func (id *Identity) Name() string {
	if id == nil {
		return ""
	}
	return id.name
}

// State returns the current state.
func (id *Identity) State() *State { return id.state.Load() }

// Generation grows when the issuer changes, or a CA is removed. Callers must then move to new
// connections, because servers will close the old ones. It is 0 if id is nil.
func (id *Identity) Generation() int {
	if id == nil {
		return 0
	}
	return id.State().generation
}

// Certificates yields the current certificate as soon as there is one, and then each new one, until
// ctx ends.
func (id *Identity) Certificates(ctx context.Context) iter.Seq[*auth.ServiceCertificate] {
	return func(yield func(*auth.ServiceCertificate) bool) {
		var last *auth.ServiceCertificate
		for {
			s := id.State()
			if s.Certificate != last && !yield(s.Certificate) {
				return
			}
			if !concurrent.Receive(ctx, s.replaced) {
				return
			}
			last = s.Certificate
		}
	}
}

// Await returns nil if there is a valid certificate. If there is none and the last renewal has not
// failed, it waits for the result of the next renewal. The error is an [ErrNoCertificate].
func (id *Identity) Await(ctx context.Context) error {
	for {
		s := id.State()
		if s.isValid() {
			return nil
		}
		if s.Err != nil {
			return id.noCertificate(s.Err)
		}
		if s.Certificate != nil {
			// The certificate has expired without a failed renewal: the machine was suspended, or
			// its clock has jumped.
			id.renewEarly(s)
		}
		if !concurrent.Receive(ctx, s.replaced) {
			return id.noCertificate(context.Cause(ctx))
		}
	}
}

// noCertificateError returns the [ErrNoCertificate] for a state without a valid certificate. Like
// [Identity.Await], it starts a renewal if none has failed.
func (id *Identity) noCertificateError(s *State) error {
	if s.Err != nil {
		return id.noCertificate(s.Err)
	}
	id.renewEarly(s)
	return id.noCertificate(errors.New("still waiting for a new certificate"))
}

func (id *Identity) noCertificate(cause error) error {
	return fmt.Errorf("identity %s: %w: %w", id.name, ErrNoCertificate, cause)
}

// verify returns the peer that has sent the certificates of a handshake. If the peer's CA is
// unknown, the nodes may have a new CA. So verify renews the identity, which also fetches the
// current CAs, and tries once more.
func (id *Identity) verify(ctx context.Context, sent []*x509.Certificate, usage x509.ExtKeyUsage) (auth.Peer, error) {
	s := id.State()
	peer, err := s.Certificate.Verify(sent, usage)
	_, unknownCA := errors.AsType[x509.UnknownAuthorityError](err)
	if unknownCA && id.renewEarly(s) {
		ctx, cancel := context.WithTimeout(ctx, earlyRenewalWait)
		defer cancel()
		concurrent.Receive(ctx, s.replaced)
		peer, err = id.State().Certificate.Verify(sent, usage)
	}
	if err != nil {
		return peer, &tls.CertificateVerificationError{Err: err}
	}
	return peer, nil
}
