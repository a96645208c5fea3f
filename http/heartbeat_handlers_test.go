package http

import (
	"encoding/json"
	"fmt"
	nethttp "net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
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

func TestHeartbeatWaitsForOthersUnlessItIsUrgent(t *testing.T) {
	const (
		step  = 250 * time.Millisecond
		batch = 25 * time.Millisecond

		one    = instance1 + "/heartbeat"
		many   = "/v1/heartbeats"
		consul = "/v1/agent/check/pass/service:c1"
	)
	tests := map[string]struct {
		path       string
		ttl, pause time.Duration
		change     func(*network, *nethttp.Request)
		waits      bool
	}{
		"one lease":            {path: one, ttl: 10 * time.Second, pause: 3 * time.Second, waits: true},
		"list of leases":       {path: many, ttl: 10 * time.Second, pause: 3 * time.Second, waits: true},
		"check of Consul":      {path: consul, ttl: 10 * time.Second, pause: 3 * time.Second, waits: true},
		"short lease":          {path: one, ttl: 9 * time.Second, pause: 3 * time.Second},
		"short check":          {path: consul, ttl: 9 * time.Second, pause: 3 * time.Second},
		"one after the other":  {path: consul, ttl: 10 * time.Second, pause: step},
		"lease that ends soon": {path: one, ttl: 10 * time.Second, pause: 9500 * time.Millisecond},
		"new connection": {
			path: one, ttl: 10 * time.Second, pause: 3 * time.Second,
			change: func(n *network, _ *nethttp.Request) { n.client.CloseIdleConnections() },
		},
		"through a load balancer": {
			path: one, ttl: 10 * time.Second, pause: 3 * time.Second,
			change: func(_ *network, r *nethttp.Request) { r.Header.Set("X-Forwarded-For", "192.0.2.1") },
		},
		"own client": {
			path: many, ttl: 10 * time.Second, pause: 3 * time.Second,
			change: func(n *network, r *nethttp.Request) { r.Header.Set(api.HeaderCluster, n.node.ClusterID()) },
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			testNetwork(t, func(t *testing.T, n *network) {
				n.server.http.Handler = nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
					r.RemoteAddr = "127.0.0.1:1" // Consul's API needs an address, and a pipe has none.
					n.server.Handler().ServeHTTP(w, r)
				})
				n.send("PUT", instance1,
					fmt.Sprintf(`{"address": "10.0.0.7", "port": 80, "lease": {"ttl": %q}}`, test.ttl)).wantStatus(201)
				n.send("PUT", "/v1/agent/service/register",
					fmt.Sprintf(`{"Name": "c1", "Port": 80, "Check": {"TTL": %q}}`, test.ttl)).wantStatus(200)
				n.send("PUT", consul, "").wantStatus(200)
				time.Sleep(concurrent.Align(test.pause+step, step) + time.Millisecond)

				method, body := "POST", ""
				switch test.path {
				case many:
					body = `{"instances": [{"service": "payments", "id": "payments-1"}]}`
				case consul:
					method = "PUT"
				}
				r, err := nethttp.NewRequest(method, "http://node.example"+test.path, strings.NewReader(body))
				if err != nil {
					t.Fatal(err)
				}
				if test.change != nil {
					test.change(n, r)
				}
				defer n.wantNoWrite()()
				sent := time.Now()
				response, err := n.client.Do(r)
				if err != nil || n.record(response).Code >= 300 {
					t.Fatalf("got %v, %v, want a renewed lease", response, err)
				}

				want := batch
				if test.waits {
					want += step - time.Millisecond
				}
				if took := time.Since(sent); took != want {
					t.Errorf("the heartbeat took %s, want %s", took, want)
				}
			})
		})
	}
}
