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
	// renewInterval is far shorter than the lifetime of a certificate. So new CAs arrive soon, and nearly the whole
	// lifetime is left when the registry goes down.
	renewInterval = 10 * time.Minute

	// The average delays after a failed renewal.
	minRetryDelay, maxRetryDelay = 200 * time.Millisecond, 10 * time.Second

	// Anybody can send a certificate of an unknown CA.
	// So that causes only a few renewals at once, and then one in each interval.
	earlyRenewals, earlyRenewalInterval = 3, 10 * time.Second

	// earlyRenewalWait is how long a handshake waits for such a renewal.
	earlyRenewalWait = time.Second

	// loggedFailures is how many renewals in a row fail before the log shows it, unless there is no valid certificate.
	loggedFailures = 3

	// failureLogInterval is how often the log repeats that.
	failureLogInterval = 10 * time.Minute
)

// KeepRenewed gets a certificate now, and renews it until ctx ends. Only one goroutine may call it.
//
// renew may return a certificate together with an error, for example if it could not save it. The certificate is used
// then, and the renewal is retried.
func (id *Identity) KeepRenewed(ctx context.Context, renew func(context.Context) (*auth.ServiceCertificate, error), log *slog.Logger) {
	retries := backoff.New(minRetryDelay, maxRetryDelay)
	var loggedAt time.Time
	for {
		certificate, err := renew(ctx)
		if ctx.Err() != nil {
			return
		}
		s, delay := id.Update(certificate, err), renewInterval
		switch {
		case err == nil && !loggedAt.IsZero():
			log.InfoContext(ctx, "got a new certificate again", "identity", id.name)
			loggedAt = time.Time{}
		case err != nil && (s.Failures >= loggedFailures || !s.isValid()) && time.Since(loggedAt) > failureLogInterval:
			log.WarnContext(ctx, "can't get a new certificate", "identity", id.name, "valid_for", s.timeLeft(), "error", err)
			loggedAt = time.Now()
		}
		if err != nil {
			delay = retries.Next()
		} else {
			retries.Reset()
		}
		if s.isValid() {
			delay = max(min(delay, s.timeLeft()/3), minRetryDelay)
		}
		select {
		case <-time.After(delay - rand.N(delay/10)): // Clients that have started together drift apart.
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

// Update records the result of a renewal, and returns the new state. Only one goroutine may call it at a time.
func (id *Identity) Update(certificate *auth.ServiceCertificate, err error) *State {
	old := id.State()
	next := &State{Certificate: cmp.Or(certificate, old.Certificate), Err: err, generation: old.generation, replaced: make(chan struct{})}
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

// renewEarly asks for a state after s, within the rate limit. It reports whether one will follow soon.
func (id *Identity) renewEarly(s *State) bool {
	if !s.renewing.Load() && id.earlyLimit.Allow() {
		s.renewing.Store(true)
		concurrent.Notify(id.renewNow)
	}
	return s.renewing.Load()
}

// handshakeFailed renews the identity if the other side has sent an alert: it may no longer trust the issuer.
func (id *Identity) handshakeFailed(err error) {
	if _, own := errors.AsType[*tls.CertificateVerificationError](err); !own && auth.IsTLSError(err) {
		id.renewEarly(id.State())
	}
}
