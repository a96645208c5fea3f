package mtls

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// renewInterval is far shorter than the lifetime of a certificate. So new CAs arrive soon, and
	// nearly the whole lifetime is left when the registry goes down.
	renewInterval = 10 * time.Minute

	// The average delays after a failed renewal.
	minRetryDelay = 200 * time.Millisecond
	maxRetryDelay = 10 * time.Second

	// A certificate of an unknown CA causes an early renewal, but anybody can send such a
	// certificate. So early renewals are limited to a burst of earlyRenewals, and then to one in
	// each interval.
	earlyRenewals        = 3
	earlyRenewalInterval = 10 * time.Second

	// earlyRenewalWait is how long a handshake waits for an early renewal.
	earlyRenewalWait = time.Second

	// loggedFailures is how many renewals in a row must fail before a warning is logged.
	// Without a valid certificate, the first failure is logged.
	loggedFailures = 3

	// failureLogInterval is how often that warning is repeated.
	failureLogInterval = 10 * time.Minute
)

// KeepRenewed gets a certificate now, and renews it until ctx ends. Only one goroutine may call it.
//
// renew may return a certificate together with an error, for example if it could not save it. The
// certificate is used then, and the renewal is retried.
func (id *Identity) KeepRenewed(
	ctx context.Context,
	renew func(context.Context) (*auth.ServiceCertificate, error),
	log *slog.Logger,
) {
	retries := backoff.New(minRetryDelay, maxRetryDelay)
	var warnedAt time.Time // zero unless the current failures were logged
	for {
		certificate, err := renew(ctx)
		if ctx.Err() != nil {
			return
		}
		s := id.Update(certificate, err)

		delay := renewInterval
		if err != nil {
			isSerious := s.Failures >= loggedFailures || !s.isValid()
			if isSerious && time.Since(warnedAt) > failureLogInterval {
				log.WarnContext(ctx, "failed to renew certificate",
					"identity", id.name, "valid_for", s.timeLeft(), "error", err)
				warnedAt = time.Now()
			}
			delay = retries.Next()
		} else {
			if !warnedAt.IsZero() {
				log.InfoContext(ctx, "certificate renewed after earlier failures", "identity", id.name)
				warnedAt = time.Time{}
			}
			retries.Reset()
		}
		if s.isValid() {
			// A certificate that expires soon is renewed sooner, so that time is left for retries.
			delay = max(min(delay, s.timeLeft()/3), minRetryDelay)
		}

		jitter := rand.N(delay / 10) // It spreads the renewals of clients that have started together.
		select {
		case <-time.After(delay - jitter):
		case <-id.renewNow:
		case <-ctx.Done():
			return
		}
	}
}

func (s *State) timeLeft() time.Duration {
	if !s.isValid() {
		return 0
	}
	return time.Until(s.Certificate.ExpiresAt()).Truncate(time.Second)
}

// Update records the result of a renewal, and returns the new state.
// Only one goroutine may call it at a time.
func (id *Identity) Update(certificate *auth.ServiceCertificate, err error) *State {
	old := id.State()
	next := &State{
		Certificate: cmp.Or(certificate, old.Certificate),
		Err:         err,
		generation:  old.generation,
		replaced:    make(chan struct{}),
	}
	if err != nil {
		next.Failures = old.Failures + 1
	}
	if old.Certificate != nil && !next.Certificate.KeepsCAsOf(old.Certificate) {
		next.generation++
	}
	id.state.Store(next)
	close(old.replaced)
	return next
}

// renewEarly requests a renewal now, if the rate limit allows it. It does nothing if one was
// already requested for s. It reports whether a renewal was requested for s, so that a newer state
// will follow soon.
func (id *Identity) renewEarly(s *State) bool {
	if !s.renewing.Load() && id.earlyLimit.Allow() {
		s.renewing.Store(true)
		concurrent.Notify(id.renewNow)
	}
	return s.renewing.Load()
}

// handshakeFailed renews the identity if the peer has sent a TLS alert, because the peer may no
// longer trust the issuer of this identity.
func (id *Identity) handshakeFailed(err error) {
	_, refusedHere := errors.AsType[*tls.CertificateVerificationError](err)
	if !refusedHere && auth.IsTLSError(err) {
		id.renewEarly(id.State())
	}
}
