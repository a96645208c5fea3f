package http

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
)

// withServicesCA is like [secure], for a node that issues certificates.
func withServicesCA(t testing.TB) func(*node.Config) {
	dir := testutil.NodeDir(t, testutil.NewPKI(t))
	sign := func(service, request string) (auth.IssuedCertificate, error) {
		return dir.SignService(service, request, time.Hour)
	}
	return func(c *node.Config) { c.Access = &node.Access{SignService: sign} }
}

func newCSR(t testing.TB) string {
	request, err := auth.NewCertificateRequest()
	if err != nil {
		t.Fatal(err)
	}
	return request.CSR
}

func certificateRequest(t testing.TB, service string) string {
	return fmt.Sprintf(`{"service": %q, "csr": %q}`, service, newCSR(t))
}

// Whatever a client sends, it gets a refusal, or a certificate with only a name that its token has.
func FuzzCertificates(f *testing.F) {
	withCA := withServicesCA(f)
	valid, _ := pem.Decode([]byte(newCSR(f)))
	for _, service := range []string{"shop", "SHOP-2", "shop/../payments", "shop%2f", "ſhop", "payments", "*", ""} {
		f.Add(service, valid.Bytes)
	}
	f.Add("shop", valid.Bytes[:100])
	f.Fuzz(func(t *testing.T, service string, csr []byte) {
		n := newFixture(t, withCA)
		token := n.token("shop", auth.Permissions{Write: auth.Patterns{"*"}, Identity: auth.Patterns{"shop*"}})
		defer n.wantNoWrite()()
		body, _ := json.Marshal(api.CertificateRequest{
			Service: service, CSR: string(pem.EncodeToMemory(&pem.Block{Type: valid.Type, Bytes: csr})),
		})
		r := n.call("POST", api.PathCertificates, string(body), token.header)
		if r.Code == 400 || r.Code == 403 || r.Code == 413 {
			return
		}
		var issued auth.IssuedCertificate
		_ = json.Unmarshal(r.wantStatus(200).Body.Bytes(), &issued)
		block, _ := pem.Decode([]byte(issued.Chain))
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.ToLower(service)
		if c.IsCA || fmt.Sprint(c.URIs) != "[spiffe://muster/service/"+name+"]" || !strings.HasPrefix(name, "shop") ||
			strings.Contains(name, "/") {
			t.Errorf("%q has got a certificate for %s", service, c.URIs)
		}
	})
}

func TestOnlyAnOperatorChangesAccessRules(t *testing.T) {
	f := newFixture(t, secure())
	admin, owner, path := f.token("admin", operator).header, f.token("owner", writes("*")).header,
		api.PathPolicy("payments")
	const rules = `"access":{"allow":["billing*","shop"],"enforce":true}`
	for _, step := range []struct {
		by, method, body string
		status           int
		hasRules         bool
	}{
		{owner, "PUT", `{"access": {}}`, 200, false},
		{owner, "PUT", "{" + rules + "}", 403, false},
		{admin, "PUT", `{"access": {"allow": ["Shop", "billing*", "shop"], "enforce": true}}`, 200, true},
		{owner, "PUT", `{"retries": 1, "access": {"allow": ["*"]}}`, 403, true},
		{owner, "PUT", `{"access": {}}`, 403, true},
		{owner, "PUT", `{"retries": 1, "access": {"allow": ["SHOP", "billing*"], "enforce": true}}`, 200, true},
		{owner, "PUT", `{}`, 200, true}, // A policy without the field keeps the rules.
		{admin, "PUT", `{"retries": 1}`, 200, true},
		{owner, "DELETE", "", 200, true},
		{admin, "PUT", `{"access": {}}`, 200, false},
		{admin, "PUT", "{" + rules + "}", 200, true},
		{admin, "DELETE", "", 200, true}, // They are enforced.
	} {
		f.call(step.method, path, step.body, step.by).wantStatus(step.status)
		got := f.get(path, owner).Body.String()
		hasRetries := step.status == 200 && strings.Contains(step.body, "retries")
		if strings.Contains(got, rules) != step.hasRules || strings.Contains(got, "access") != step.hasRules ||
			strings.Contains(got, "retries") != hasRetries {
			t.Errorf("after %s %s, the policy is %s", step.method, step.body, got)
		}
	}
	// A client that has read older rules must learn that, so that it reads the policy again.
	f.call("PUT", path, `{"access": {"allow": ["shop"]}}`, owner, `If-Match: "1"`).wantStatus(412)
	f.call("PUT", path, `{"access": {"allow": ["shop"]}}`, admin).wantStatus(200)
	f.call("DELETE", path, "", owner).wantStatus(200)
	f.call("DELETE", path, "", admin).wantStatus(200)
	f.get(path, owner).wantStatus(404)
	for _, name := range []string{"", "a*b", "a/b", "127.0.0.1:80", "(node)"} {
		f.call("PUT", path, `{"access": {"allow": ["`+name+`"]}}`, admin).
			wantProblem(api.CodeInvalidRequest, "access.allow[0]")
	}
}

func TestCheckOfAnIdentityChangesNothing(t *testing.T) {
	const body = `{"address": "127.0.0.1", "port": 1, "identity": true, "checks": [{"type": "http", "method": "POST"}]}`
	newFixture(t).call("POST", api.PathInstances("payments"), body).wantProblem(api.CodeInvalidRequest, "GET or HEAD")
}

func TestCheckOfAnIdentityNeedsThatPermission(t *testing.T) {
	f := newFixture(t, secure())
	scheduler := f.token("nomad", auth.Permissions{Write: auth.Patterns{"*"}, Checks: true}).header
	const body = `{"address": "127.0.0.1", "port": 1, "identity": true, "checks": [{"type": "http", ` +
		`"path": "/refund"}]}`
	f.call("POST", api.PathInstances("payments"), body, scheduler).
		wantProblem(api.CodeForbidden, "identity permission for service payments")
}

func TestRestoreKeepsEnforcedRules(t *testing.T) {
	f := newFixture(t)
	const old, present = `"access":{"allow":["thief"],"enforce":true}`, `"access":{"allow":["shop"],"enforce":true}`
	f.call("PUT", api.PathPolicy("changed"), `{"retries":1,`+old+"}").wantStatus(200)
	f.call("PUT", api.PathPolicy("deleted"), "{"+old+"}").wantStatus(200)
	snapshot := f.get(api.PathSnapshot).Body.String()
	f.call("PUT", api.PathPolicy("changed"), "{"+present+"}").wantStatus(200)
	f.call("PUT", api.PathPolicy("new"), "{"+present+"}").wantStatus(200)
	f.call("DELETE", api.PathPolicy("deleted"), "").wantStatus(200)
	f.call("PUT", api.PathSnapshot, snapshot).wantStatus(200)
	for service, want := range map[string]string{"changed": `"retries":1,` + present, "new": present, "deleted": old} {
		if got := f.get(api.PathPolicy(service)).Body.String(); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAccessShowsTheReportsOfCurrentProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, secure())
		admin, writer := f.token("admin", operator).header, f.token("writer", writes("*")).header
		want := func(path, text string) {
			t.Helper()
			if got := f.get(path, admin).Body.String(); !strings.Contains(got, text) {
				t.Errorf("got %s, want %s", got, text)
			}
		}
		start := func(process string) {
			f.call("PUT", api.PathInstance("payments", "new"),
				`{"address": "127.0.0.1", "port": 1, "identity": true, "registration_id": "`+process+`"}`, admin)
		}
		report := func(process, by string) {
			f.call("POST", api.PathHeartbeats,
				`{"listener": {"service": "payments", "id": "new", "registration_id": "`+process+`",
				"period": "1h", "callers": [{"name": "shop"}, {"address": "127.0.0.9", "age": "5s"}]}}`, by).
				wantStatus(200)
		}
		const access, unknown = "/v1/services/payments/access", `"callers":[],"period":"0s",` +
			`"without_identity":["old"],"not_reported":["new"]`
		f.register("payments", "old")
		f.call("PUT", api.PathPolicy("payments"), `{"access": {"allow": ["sh*"]}}`, admin)
		start("first")
		report("first", writer)
		want(access, unknown)
		report("first", admin)
		time.Sleep(time.Second)
		want(access,
			`[{"address":"127.0.0.9","age":"6s","access":"would_be_refused"},{"name":"shop","age":"1s",`+
				`"access":"allowed"}]`)
		start("second")
		want(access, unknown)
		report("second", admin)
		want(access, `"not_reported":[]`)
		f.call("PUT", api.PathSnapshot, f.get(api.PathSnapshot, admin).Body.String(), admin).wantStatus(200)
		want(access, `"not_reported":[]`)
		time.Sleep(3 * time.Minute)
		want(access, unknown)

		const calls = `{"calls": [{"from": "shop", "to": "payments", "period": "5s", "count": 1%s}]}`
		f.call("POST", api.PathHeartbeats, fmt.Sprintf(calls, `, "identity": "shop", "encrypted": true`), admin)
		want(api.PathCalls, `"encrypted_ratio":1,"access":"allowed"`)
		f.call("POST", api.PathHeartbeats, fmt.Sprintf(calls, ""), admin)
		want(api.PathCalls, `"encrypted_ratio":0.5,"access":"would_be_refused"`)
	})
}
