package http

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

func TestHeartbeat(t *testing.T) {
	f := newFixture(t)
	f.call("POST", instance1+"/heartbeat", "").wantProblem(api.CodeServiceNotFound)
	f.register("payments", "payments-2")
	f.call("POST", instance1+"/heartbeat", "").wantProblem(api.CodeInstanceNotFound)
	f.put("payments", "payments-1", `{"address": "10.0.0.7", "port": 80, "lease": {"ttl": "15s"}}`)
	defer f.wantNoWrite()()
	f.call("POST", instance1+"/heartbeat", "").wantStatus(204)
	f.node.submitErr = fault.ErrNoLeader
	f.call("POST", instance1+"/heartbeat", "").wantProblem(api.CodeNoLeader)
}

func TestHeartbeats(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1", "payments-2")
	digest := f.call("PUT", instance1, `{"address": "10.0.0.7", "port": 80}`).wantStatus(200).Header().
		Get(api.HeaderDigest)
	f.call("POST", "/v1/heartbeats", fmt.Sprintf(`{"instances": [
		{"service": "payments", "id": "payments-1", "digest": %q},
		{"service": "payments", "id": "payments-2", "digest": "other"},
		{"service": "payments", "id": "payments-3"}]}`, digest)).wantStatus(200).
		wantBody(`{"renewed":2,"missing":[{"service":"payments","id":"payments-3"}],` +
			`"mismatched":[{"service":"payments","id":"payments-2"}]}`)
	f.call("POST", "/v1/heartbeats", `{"instances": [{"service": "payments", "id": "payments-1"}]}`).wantStatus(200).
		wantBody(`{"renewed":1,"missing":[],"mismatched":[]}`)

	tooMany, err := json.Marshal(api.HeartbeatRequest{Instances: make([]api.Heartbeat, api.MaxHeartbeats+1)})
	if err != nil {
		t.Fatal(err)
	}
	for body, detail := range map[string]string{
		`{}`:                                "instances",
		`{"instances": []}`:                 "instances",
		`{"instances": [{"service": "a"}]}`: "instances[0].id",
		`{"instances": [{"id": "a"}]}`:      "instances[0].service",
		`{"instances": [], "ttl": "15s"}`:   "ttl",
		`{"instances": [{"service": "a", "id": "b", "digest": "` + strings.Repeat("f", 65) +
			`"}]}`: "instances[0].digest",
		string(tooMany): "instances",
	} {
		f.call("POST", "/v1/heartbeats", body).wantProblem(api.CodeInvalidRequest, detail)
	}
}
