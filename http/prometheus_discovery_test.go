package http

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPrometheusTargets(t *testing.T) {
	f := newFixture(t)
	f.get("/v1/prometheus/targets").wantStatus(200).wantBody("[]")
	f.register("orders", "orders-1")
	f.put("payments", "payments-1",
		`{"address": "2001:db8::7", "port": 80, "zone": "a", "tags": ["x", "y"], "metadata": {"a.b": "c"}}`)
	f.call("PUT", instance1+"/health", `{"status": "unhealthy"}`).wantStatus(200)
	want := []targetGroup{{Targets: []string{"[2001:db8::7]:80"}, Labels: map[string]string{
		"__meta_muster_service": "payments", "__meta_muster_id": "payments-1", "__meta_muster_address": "2001:db8::7",
		"__meta_muster_port": "80", "__meta_muster_zone": "a", "__meta_muster_tags": ",x,y,",
		"__meta_muster_health":       "unhealthy",
		"__meta_muster_metadata_a_b": "c",
	}}}
	for _, query := range []string{"service=payments&service=none", "tag=x", "status=unhealthy"} {
		if diff := cmp.Diff(want,
			decode[[]targetGroup](f.get("/v1/prometheus/targets?"+query).wantStatus(200))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", query, diff)
		}
	}
	if got := decode[[]targetGroup](f.get("/v1/prometheus/targets")); len(got) != 2 {
		t.Errorf("got %v, want both instances", got)
	}
}
