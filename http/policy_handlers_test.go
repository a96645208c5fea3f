package http

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

const policyPath = "/v1/policies/Payments"

func (f *fixture) setPolicy(service string) {
	f.propose(fsm.PolicyChange{Policy: registry.Policy{Service: service}})
}

func TestInvalidPolicyChangesNothing(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for body, words := range map[string]string{
		`{"split": {"2": null}}`:          "split.2: must be a number, not null",
		`{"split": {"2": "5"}}`:           "split.2: must be a number",
		`{"split": {"2": 5, "2": 6}}`:     "duplicate key",
		`{"split": {"2": 60, "3": 40.5}}`: "at most 100 percent, not 100.5",
		`{"timeout": 5}`:                  "timeout: invalid duration 5",
		`{"timeout": "0s"}`:               "timeout: must not be 0s",
		`{"routes": [{"path": "/"}]}`:     "routes[0].path: unknown field",
		`{"service": "orders"}`:           "in the path",
	} {
		f.call("PUT", policyPath, body).wantFailedWrite(api.CodeInvalidRequest, api.NotApplied, words)
	}
}

func TestPolicyChangesAreConditionalAndIdempotent(t *testing.T) {
	f := newFixture(t)
	put := func(body string, headers ...string) registry.Policy {
		t.Helper()
		return decode[registry.Policy](f.call("PUT", policyPath, body, headers...).wantStatus(200))
	}
	const first = `{"split": {"2": 0}, "retries": 0}`
	created := put(first, "If-None-Match: *", "Idempotency-Key: a")
	unchanged := fmt.Sprintf(`If-Match: "%d"`, created.ModifyIndex)
	if same := put(f.get(policyPath).Body.String(), unchanged); same.ModifyIndex != created.ModifyIndex ||
		same.Retries == nil {
		t.Errorf("the same document again has given %+v", same)
	}
	f.call("PUT", policyPath, "{}", "If-None-Match: *").wantProblem(api.CodePreconditionFailed)
	put(`{"split": {"2": 7}}`, unchanged)
	f.call("PUT", policyPath, "{}", unchanged).wantProblem(api.CodePreconditionFailed)
	f.call("DELETE", policyPath, "", unchanged).wantProblem(api.CodePreconditionFailed)
	f.call("PUT", policyPath, "{}", "Idempotency-Key: a").wantProblem(api.CodeConflict)
	repeated := put(first, "If-None-Match: *", "Idempotency-Key: a")
	if stored := decode[registry.Policy](f.get(policyPath)); repeated.ModifyIndex != created.ModifyIndex ||
		stored.Split["2"] != 7 {
		t.Errorf("a repeated write has returned %+v, and stored %+v", repeated, stored)
	}
	for range 2 {
		f.call("DELETE", policyPath, "", "Idempotency-Key: b").wantStatus(200)
	}
	f.get(policyPath).wantProblem(api.CodePolicyNotFound)
}

func TestRestoreReplacesPolicies(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "p1")
	f.call("PUT", policyPath, `{"timeout": "3s"}`).wantStatus(200)
	backup := f.get(api.PathSnapshot).Body.String()
	f.setPolicy("payments")
	f.setPolicy("orders")
	restored := decode[api.RestoreResponse](f.call("PUT", api.PathSnapshot, backup).wantStatus(200))
	f.get("/v1/policies/orders").wantProblem(api.CodePolicyNotFound)
	if p := decode[api.DiscoverResponse](f.get("/v1/services/payments")).Policy; p == nil || p.Timeout == 0 ||
		p.ModifyIndex != restored.Index {
		t.Errorf("got %+v, want the policy of the backup at the index %d", p, restored.Index)
	}
	if history := f.get(api.PathTransitions + "?service=orders").Body.String(); !strings.Contains(history, "deleted") {
		t.Errorf("the history is %s", history)
	}
}
