package http

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/api"
)

// wantValidResponse expects a success or a problem that the client has caused, but no redirect and no internal error.
func wantValidResponse(t *testing.T, r result) {
	t.Helper()
	switch {
	case r.Code >= 500:
		t.Fatalf("internal error: %d %s; want a status below 500", r.Code, r.Body)
	case r.Code >= 400:
		r.problem()
	case r.Code >= 300 || r.Code < 200:
		t.Fatalf("status %d, Location %q; want a success or a client error", r.Code, r.Header().Get("Location"))
	}
}

func FuzzRegister(f *testing.F) {
	f.Add(minimalInstance)
	f.Add(`{"service": "payments", "id": "payments-1", "address": "10.0.0.7", "port": 8080, "zone": "eu-1a", "weight": 100,
		"tags": ["v2"], "metadata": {"version": "2.3.1"}, "status": "healthy", "maintenance": {"enabled": false},
		"lease": {"ttl": "15s", "deregister_after": "10m"}, "checks": [{"name": "http", "type": "http", "path": "/health",
		"interval": "10s", "timeout": "2s", "rise": 1, "fall": 3, "headers": {"A": "b"}, "expect_status": 204}],
		"create_index": 12, "modify_index": 40, "incarnation": 40, "reported": {"status": "healthy"}}`)
	f.Add(`{"address": "::ffff:10.0.0.7", "port": -1, "tags": ["\ud800", "\u0000"]}`)
	f.Add(`{"checks": [null, {}], "lease": null}`)
	shared := newFixture(f)
	f.Fuzz(func(t *testing.T, body string) {
		f := &fixture{t, shared.node, shared.server}
		before := f.node.Machine.State().Hash()
		r := f.call("PUT", instance1, body)
		wantValidResponse(t, r)
		if r.Code >= 400 {
			if f.node.Machine.State().Hash() != before {
				t.Fatalf("applied in spite of the error %s; want no change", r.Body)
			}
			return
		}
		// A registration returns what is stored, and this can be registered again without a change.
		stored := f.get(instance1).wantStatus(200).Body.String()
		if stored != r.Body.String() {
			t.Fatalf("returned %s and stored %s; want them equal", r.Body, stored)
		}
		if again := f.call("PUT", instance1, stored).wantStatus(200).Body.String(); again != stored {
			t.Fatalf("registering %s again stored %s; want them equal", stored, again)
		}
	})
}

func FuzzBatch(f *testing.F) {
	f.Add(batchBody(register2, `{"deregister": {"service": "payments", "id": "payments-2"}}`))
	f.Add(batchBody(`{"health": {"service": "payments", "id": "payments-2", "status": "healthy"}}`, "null", "[]"))
	shared := newFixture(f)
	f.Fuzz(func(t *testing.T, body string) {
		f := &fixture{t, shared.node, shared.server}
		before := f.node.Machine.State().Hash()
		r := f.call("POST", api.PathBatch, body)
		wantValidResponse(t, r)
		if r.Code >= 400 && f.node.Machine.State().Hash() != before {
			t.Fatalf("applied in spite of the error %s; want no change", r.Body)
		}
	})
}

func FuzzPath(f *testing.F) {
	for _, target := range []string{
		"/v1/services", "/v1/services/payments", instance1, instance1 + "/health", "/v1/batch", "/metrics", "*", "//", "/..",
		"/v1/services/..%2f..", "/v1/services/a%2Fb/instances/%00", "http://x/v1/services", "/v1/services?filter=((a",
		"/v1/services?tag=a&meta.k=v&zone=z&max_stale=1s&min_index=1&wait=0s&consistency=linearizable&cluster=c",
	} {
		for _, method := range []string{"GET", "PUT", "DELETE", "CONNECT"} {
			f.Add(method, target)
		}
	}
	shared := newFixture(f)
	shared.register("payments", "payments-1")
	f.Fuzz(func(t *testing.T, method, target string) {
		if strings.Contains(target, "min_index") && !strings.Contains(target, "wait=0s") {
			t.Skip("the request would wait")
		}
		request, err := parseRequest(method, target, minimalInstance)
		if err != nil {
			t.Skip("net/http refuses the request")
		}
		f := &fixture{t, shared.node, shared.server}
		if r := f.serve(request); r.Code != api.CodeIndexNotReached.Status() {
			wantValidResponse(t, r)
		}
	})
}
