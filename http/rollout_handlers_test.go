package http

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

const (
	paymentsRollout = api.PathRollouts + "/payments"
	version2        = `{"version": "2"}`
)

// startVersion registers a healthy instance with the ID "v" and the version.
func (f *fixture) startVersion(service, version string) {
	i := registry.Instance{
		Service: service, ID: "v" + version, Address: "127.0.0.9", Port: 80 + int(version[0]),
		Metadata: map[string]string{"version": version},
	}
	f.apply(operation.Register{Instance: i.Normalize()})
}

// startRollout makes version 2 the canary, and version 1 the baseline.
func (f *fixture) startRollout(service string) {
	duration := registry.Duration(registry.DefaultRolloutDuration)
	f.startVersion(service, "1")
	f.propose(fsm.PolicyChange{Policy: registry.Policy{Service: service, AutoRollout: &duration}})
	f.startVersion(service, "2")
}

func (f *fixture) wantRollout(query, version string, state registry.RolloutState) api.Rollout {
	f.Helper()
	r := decode[api.Rollout](f.get(paymentsRollout + query).wantStatus(200))
	if r.Version != version || r.State != state {
		f.Errorf("got version %s in the state %s, want %s in %s", r.Version, r.State, version, state)
	}
	return r
}

func TestRolloutIsReadByItsVersion(t *testing.T) {
	f := newFixture(t)
	f.startRollout("payments")
	if r := f.wantRollout("", "2", registry.RolloutRunning); r.Share != 5 || r.Progress.Step != 1 {
		t.Errorf("got %g%% in step %d, want 5%% in step 1", r.Share, r.Progress.Step)
	}
	r := f.wantRollout("?version=1", "1", registry.RolloutSkipped)
	if r.Progress != nil || r.Reason.Code != registry.RolloutReasonAlreadyRunning || r.Message == "" {
		t.Errorf("got %+v, want a verdict with its reason", r)
	}
}

func TestRefusedRolloutRequests(t *testing.T) {
	f := newFixture(t)
	actions := []string{"/abort", "/promote", "/retry"}
	f.get(paymentsRollout).wantProblem(api.CodePolicyNotFound, "muster rollout enable payments")
	for _, action := range actions {
		f.call("POST", paymentsRollout+action, version2).wantProblem(api.CodePolicyNotFound)
	}

	f.startRollout("payments")
	f.get(paymentsRollout+"?version=3").wantProblem(api.CodeRolloutNotFound, "version=3")
	for _, action := range actions {
		f.call("POST", paymentsRollout+action, `{"version": "3"}`).wantProblem(api.CodeRolloutNotFound)
		f.call("POST", paymentsRollout+action, version2, `If-Match: "1"`).wantStatus(400)
		for _, body := range []string{`{}`, `{"version": "a\n"}`, `{"version": "2", "share": 100}`} {
			f.call("POST", paymentsRollout+action, body).wantStatus(400)
		}
	}
	f.call("POST", paymentsRollout+"/abort", `{"version": "1"}`).wantProblem(api.CodeConflict)
	f.call("POST", paymentsRollout+"/retry", `{"version": "1"}`).wantProblem(api.CodeConflict)

	policy := api.PathPolicy("payments")
	f.call("PUT", policy, `{"split": {"2": 50}}`).wantProblem(api.CodeConflict)
	for _, duration := range []string{"9s", "25h", "-1m"} {
		f.call("PUT", policy, `{"auto_rollout": "`+duration+`"}`).wantProblem(api.CodeInvalidRequest, "auto_rollout")
	}
	f.wantRollout("", "2", registry.RolloutRunning)
}

func TestRepeatedActionDoesNotUndoALaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startRollout("payments")
		act := func(action string, want registry.RolloutState) {
			t.Helper()
			r := f.call("POST", paymentsRollout+"/"+action, version2, "Idempotency-Key: "+action).wantStatus(200)
			if got := decode[api.RolloutResponse](r).Rollout.State; got != want {
				t.Errorf("%s: got the state %s, want %s", action, got, want)
			}
		}
		act("abort", registry.RolloutRolledBack)
		act("retry", registry.RolloutRunning)
		act("abort", registry.RolloutRunning)
		act("promote", registry.RolloutPromoted)
		act("retry", registry.RolloutPromoted)
		f.call("POST", paymentsRollout+"/abort", version2, "Idempotency-Key: promote").wantProblem(api.CodeConflict)
	})
}

func TestRetryWithoutAnInstanceReturnsNoRollout(t *testing.T) {
	f := newFixture(t)
	f.startRollout("payments")
	f.call("POST", paymentsRollout+"/abort", version2).wantStatus(200)
	f.deregister("payments", "v2")
	if r := decode[api.RolloutResponse](f.call("POST", paymentsRollout+"/retry", version2)); r.Rollout != nil {
		t.Errorf("got %+v, want no rollout", r.Rollout)
	}
	f.startVersion("payments", "2")
	f.wantRollout("", "2", registry.RolloutRunning)
}

func TestPolicyThatWasReadDuringARolloutCanBeWrittenAfterIt(t *testing.T) {
	f := newFixture(t)
	f.startRollout("payments")
	during := f.get(api.PathPolicy("payments")).wantStatus(200).Body.String()
	if !strings.Contains(during, `{"version":"2","state":"running","cap":5}]`) {
		t.Errorf("got %s, want the rollout without its details", during)
	}
	f.call("POST", paymentsRollout+"/abort", version2).wantStatus(200)
	f.call("PUT", api.PathPolicy("payments"), during).wantStatus(200)
	f.wantRollout("", "2", registry.RolloutRolledBack)
}

func TestServiceMetricsShowTheLatestRollout(t *testing.T) {
	f := newFixture(t)
	want := func(sample string) {
		t.Helper()
		const prefix = `muster_service_rollout_share_ratio{service="payments",`
		f.wantServiceMetrics("rollout_share", []string{prefix + sample})
	}
	f.startRollout("payments")
	want(`state="running",version="2"} 0.05`)
	f.call("POST", paymentsRollout+"/abort", version2).wantStatus(200)
	want(`state="rolled_back",version="2"} 0`)
	f.call("DELETE", api.PathInstance("payments", "v2"), "").wantStatus(200)
	f.call("PUT", api.PathPolicy("payments"), `{"auto_rollout": "0s"}`).wantStatus(200)
	f.wantServiceMetrics("rollout", nil)
}
