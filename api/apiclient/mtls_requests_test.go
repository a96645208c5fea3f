package apiclient

import (
	"crypto/x509"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// signing issues certificates with a clock that is ahead by a time.
func signing(t *testing.T, pki string, ahead time.Duration) http.HandlerFunc {
	dir := testutil.NodeDir(t, pki)
	return func(w http.ResponseWriter, r *http.Request) {
		var request api.CertificateRequest
		_ = json.NewDecoder(r.Body).Decode(&request)
		var issued auth.IssuedCertificate
		clock := time.Now().Add(ahead)
		synctest.Test(t, func(*testing.T) {
			time.Sleep(time.Until(clock))
			issued, _ = dir.SignService(request.Service, request.CSR, auth.DefaultServiceValidity)
		})
		_ = json.NewEncoder(w).Encode(issued)
	}
}

func TestNextNodeIsAskedAfterAnUnusableCertificate(t *testing.T) {
	pki := testutil.NewPKI(t)
	wrongClock := serve(t, signing(t, pki, 2*time.Hour))
	withoutCA := serve(t, failing(api.CodeConflict, api.NotApplied))
	right := serve(t, signing(t, pki, 0))
	c := client(t, wrongClock.url, withoutCA.url, right.url)
	if _, err := RequestCertificate(t.Context(), c, "shop"); err != nil {
		t.Errorf("got %v, want the certificate of the third node", err)
	}
	_, err := RequestCertificate(t.Context(), client(t, wrongClock.url, unreachable(t)), "shop")
	if !is[x509.CertificateInvalidError](err) || !strings.Contains(err.Error(), wrongClock.url) {
		t.Errorf("got %v, want the node whose certificate is not valid yet", err)
	}
}
