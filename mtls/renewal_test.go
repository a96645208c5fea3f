package mtls

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
)

// renewed is an identity that gets its certificates from the files of a node.
type renewed struct {
	*Identity
	requests atomic.Int64
	down     atomic.Bool
	log      testutil.LogBuffer
}

var errDown = errors.New("no node responds")

func keepRenewed(t *testing.T, pki string) *renewed {
	r := &renewed{Identity: NewIdentity("shop", nil)}
	renew := func(context.Context) (*auth.ServiceCertificate, error) {
		if r.requests.Add(1); r.down.Load() {
			return nil, errDown
		}
		return testutil.ServiceCertificate(t, pki, "shop"), nil
	}
	t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) {
		r.KeepRenewed(ctx, renew, slog.New(slog.NewTextHandler(&r.log, nil)))
	}))
	must(t, r.Await(t.Context()))
	return r
}

func TestCertificateOutlastsAnOutageOfAlmostADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := keepRenewed(t, testutil.NewPKI(t))
		time.Sleep(time.Hour)
		if n := r.requests.Load(); n != 7 || r.Generation() != 0 {
			t.Errorf("%d requests in an hour and the generation %d, want 7 and 0", n, r.Generation())
		}
		r.down.Store(true)
		time.Sleep(23*time.Hour + 49*time.Minute)
		must(t, r.Await(t.Context()))
		if !strings.Contains(r.log.String(), "failed to renew certificate") || r.State().Failures < loggedFailures {
			t.Error("nothing shows the failures")
		}
		time.Sleep(11 * time.Minute)
		if err := r.Await(t.Context()); !errors.Is(err, ErrNoCertificate) || !errors.Is(err, errDown) {
			t.Errorf("after the expiry: got %v, want no certificate and the cause", err)
		}
		r.down.Store(false)
		time.Sleep(2 * maxRetryDelay)
		must(t, r.Await(t.Context()))
	})
}

func TestUnknownCACausesARenewalAtALimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki, next := testutil.NewPKI(t), testutil.NewPKI(t)
		r, sent := keepRenewed(t, pki), []*x509.Certificate{testutil.ServiceCertificate(t, next, "payments").Pair.Leaf}
		for range 100 {
			if _, err := r.verify(t.Context(), sent, x509.ExtKeyUsageServerAuth); err == nil {
				t.Fatal("an unknown CA was accepted")
			}
		}
		if n := r.requests.Load(); n != 1+earlyRenewals {
			t.Errorf("%d requests, want %d", n, 1+earlyRenewals)
		}
		testutil.Concatenate(t, pki+"/n1/services.crt", pki+"/services.crt", next+"/services.crt")
		time.Sleep(earlyRenewalInterval)
		_, err := r.verify(t.Context(), sent, x509.ExtKeyUsageServerAuth)
		must(t, err)
	})
}
