package apiclient

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
)

// signing issues certificates that are valid for a time. With a negative one, the node seems to have a wrong clock.
func signing(t *testing.T, pki string, validity time.Duration) http.HandlerFunc {
	dir := testutil.NodeDir(t, pki)
	return func(w http.ResponseWriter, r *http.Request) {
		var request api.CertificateRequest
		_ = json.NewDecoder(r.Body).Decode(&request)
		issued, err := dir.SignService(request.Service, request.CSR, validity)
		if err != nil {
			t.Error(err)
		}
		_ = json.NewEncoder(w).Encode(issued)
	}
}

func TestNextNodeIsAskedAfterAnUnusableCertificate(t *testing.T) {
	pki := testutil.NewPKI(t)
	wrongClock := serve(t, signing(t, pki, -time.Minute))
	withoutCA := serve(t, failing(api.CodeConflict, api.NotApplied))
	right := serve(t, signing(t, pki, time.Hour))
	if _, err := RequestCertificate(t.Context(), client(t, wrongClock.url, withoutCA.url, right.url), "shop"); err != nil {
		t.Errorf("got %v, want the certificate of the third node", err)
	}
	_, err := RequestCertificate(t.Context(), client(t, wrongClock.url, unreachable(t)), "shop")
	if err == nil || !strings.Contains(err.Error(), wrongClock.url+" is not valid here; compare the clock") {
		t.Errorf("got %v, want an error that names the node and the clock", err)
	}
}
