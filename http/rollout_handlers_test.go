package http

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

func (f *fixture) startRollout(service string) {
	f.propose(fsm.StartRollout{Service: service, Version: "2", Settings: registry.RolloutSettings{}.WithDefaults()})
}

func TestInvalidRolloutIsRefused(t *testing.T) {
	f := newFixture(t)
	for _, body := range []string{
		`{}`, `{"version": "a\n"}`, `{"version": "2", "steps": [50, 5]}`, `{"version": "2", "steps": [0.001]}`,
		`{"version": "2", "min_calls": -1}`, `{"version": "2", "step_time": 5}`, `{"version": "2", "share": 100}`,
	} {
		f.call("PUT", api.PathRollout("payments"), body).wantStatus(400)
	}
}

func TestRepeatedRequestsDoNotTouchALaterRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		path := api.PathRollout("payments")
		wantState := func(state string) {
			t.Helper()
			f.wantServiceMetrics("rollout_share",
				[]string{`muster_service_rollout_share_ratio{service="payments",state="` + state + `",version="2"} 0`})
		}
		for range 2 {
			f.call("PUT", path, `{"version": "2"}`, "Idempotency-Key: start").wantStatus(200)
			f.call("DELETE", path, "", "Idempotency-Key: abort").wantStatus(200)
			wantState("rolled_back")
		}
		f.startRollout("payments")
		f.call("DELETE", path, "", "Idempotency-Key: abort").wantStatus(200)
		wantState("waiting")
	})
}

func TestPolicyThatWasReadDuringARolloutCanBeWrittenAfterIt(t *testing.T) {
	f := newFixture(t)
	f.put("payments", "old", minimalInstance)
	f.put("payments", "new", `{"address": "127.0.0.1", "port": 2, "metadata": {"version": "2"}}`)
	f.startRollout("payments")
	during := f.get(api.PathPolicy("payments")).wantStatus(200).Body.String()
	if !strings.Contains(during, `"split":{"2":5}`) || strings.Contains(during, "started_at") {
		t.Errorf("got %s, want the share of the rollout without its details", during)
	}
	f.call("DELETE", api.PathRollout("payments"), "").wantStatus(200)
	after := f.call("PUT", api.PathPolicy("payments"), during).wantStatus(200).Body.String()
	if !strings.Contains(after, `"split":{"2":0}`) {
		t.Errorf("got %s, want that the rollback stays", after)
	}
}
