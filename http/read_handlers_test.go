package http

import (
	"fmt"
	nethttp "net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// newPaymentsFixture registers the service "payments" with six instances that differ in everything that queries select
// by.
func newPaymentsFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.put("payments", "c", `{"address": "10.0.0.3", "port": 80, "zone": "b", "tags": ["v1"]}`)
	f.put("payments", "a", `{"address": "10.0.0.1", "port": 80, "zone": "a", "tags": ["v1", "canary"],
		"metadata": {"x": "1", "y": ""}}`)
	f.put("payments", "b",
		`{"address": "10.0.0.2", "port": 80, "zone": "a", "tags": ["v2", "canary"], "metadata": {"x": "2"}}`)
	f.put("payments", "unhealthy", `{"address": "10.0.0.4", "port": 80, "zone": "a"}`)
	f.put("payments", "maintenance", `{"address": "10.0.0.5", "port": 80, "zone": "a"}`)
	f.put("payments", "unknown", `{"address": "10.0.0.6", "port": 80, "checks": [{"type": "tcp"}]}`)
	f.call("PUT", "/v1/services/payments/instances/unhealthy/health", `{"status": "unhealthy"}`).wantStatus(200)
	f.call("PUT", "/v1/services/payments/instances/maintenance/maintenance", `{"enabled": true}`).wantStatus(200)
	return f
}

func TestDiscoverQueries(t *testing.T) {
	f := newPaymentsFixture(t)
	for query, want := range map[string][]string{
		"":                                     {"a", "b", "c"},
		"?status=healthy":                      {"a", "b", "c"},
		"?status=unhealthy":                    {"unhealthy"},
		"?status=unknown":                      {"unknown"},
		"?status=any":                          {"a", "b", "c", "maintenance", "unhealthy", "unknown"},
		"?zone=a":                              {"a", "b"},
		"?zone=nowhere":                        {},
		"?tag=canary":                          {"a", "b"},
		"?tag=canary&tag=v1":                   {"a"},
		"?meta.x=2":                            {"b"},
		"?meta.x=1&meta.y=":                    {"a"},
		"?meta.y=2":                            {},
		"?filter=zone+==+%22b%22":              {"c"},
		"?status=any&zone=a&tag=v2":            {"b"},
		"?filter=metadata.x+==+%221%22&zone=a": {"a"},
	} {
		got := decode[api.DiscoverResponse](f.get("/v1/services/payments" + query).wantStatus(200))
		ids := []string{}
		for _, i := range got.Instances {
			ids = append(ids, i.ID)
		}
		if diff := cmp.Diff(want, ids); diff != "" {
			t.Errorf("%s (-want +got):\n%s", query, diff)
		}
		if got.Service != "payments" || got.Index != 8 {
			t.Errorf("%s: got service %s at index %d; want payments at index 8", query, got.Service, got.Index)
		}
	}
}

func TestDiscoverService(t *testing.T) {
	f := newFixture(t)
	f.get("/v1/services/payments").wantProblem(api.CodeServiceNotFound, "payments")
	f.register("payments", "payments-1")
	f.register("orders", "orders-1")
	r := f.get("/v1/services/payments").wantStatus(200)
	r.wantHeader(api.HeaderIndex, "2") // of the state
	if got := decode[api.DiscoverResponse](r).Index; got != 1 {
		t.Errorf("the index of the service is %d, want 1", got)
	}
	f.call("PUT", instance1+"/maintenance", `{"enabled": true}`).wantStatus(200)
	f.get("/v1/services/payments").wantStatus(200).wantBody(`{"index":3,"service":"payments","instances":[]}`)
	f.deregister("payments", "payments-1")
	f.get("/v1/services/payments").wantProblem(api.CodeServiceNotFound)
}

func TestDiscoverEncodesServiceOncePerChange(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	const stored = `{"stored": "before"}`
	encoding := &catalog.Encoding{Data: []byte(stored)}
	_, _ = f.node.State().Service("payments").Encoded(func() (*catalog.Encoding, error) { return encoding, nil })
	discover := func(query string) string {
		return f.get("/v1/services/payments" + query).wantStatus(200).Body.String()
	}

	f.register("orders", "orders-1")
	if got := discover(""); got != stored {
		t.Errorf("encoded again after a change of another service: %s; want the cached response", got)
	}
	if got := discover("?status=any"); got == stored {
		t.Error("a request with a query got the response without one; want a response of its own")
	}
	f.call("PUT", instance1+"/health", `{"status": "healthy", "output": "fine"}`).wantStatus(200)
	if got := discover(""); !strings.Contains(got, "fine") {
		t.Errorf("not encoded again after a change: %s; want the new output", got)
	}
}

func TestListServices(t *testing.T) {
	f := newFixture(t)
	f.get("/v1/services").wantStatus(200).wantBody(`{"index":0,"services":[]}`)
	f.register("orders", "orders-1")
	if body := f.get("/v1/services").wantStatus(200).Body.String(); !strings.Contains(body, `"tags":[]`) {
		t.Errorf("a service without tags must have an empty array: %s", body)
	}

	f = newPaymentsFixture(t)
	f.put("orders", "orders-1", `{"address": "10.0.1.1", "port": 80, "tags": ["v2"]}`)
	f.get("/v1/services").wantHeader(api.HeaderIndex, "9")
	orders := api.ServiceSummary{Name: "orders", Instances: 1, Healthy: 1, Tags: []string{"v2"}, ModifyIndex: 9}
	payments := func(instances, healthy int, tags ...string) api.ServiceSummary {
		return api.ServiceSummary{
			Name: "payments", Instances: instances, Healthy: healthy, Tags: append([]string{}, tags...), ModifyIndex: 8,
		}
	}
	details := cmpopts.IgnoreFields(api.ServiceSummary{}, "ChangedAt", "Zones", "Unhealthy", "Unknown", "Maintenance")
	for query, want := range map[string][]api.ServiceSummary{
		"":                                 {orders, payments(6, 3, "canary", "v1", "v2")},
		"tag=canary":                       {payments(2, 2, "canary", "v1", "v2")},
		"zone=a":                           {payments(4, 2, "canary", "v1", "v2")},
		"tag=v2":                           {orders, payments(1, 1, "canary", "v2")},
		"meta.x=3":                         {},
		"filter=status+==+%22unhealthy%22": {payments(1, 0)},
	} {
		got := decode[api.ServiceList](f.get("/v1/services?" + query).wantStatus(200))
		if diff := cmp.Diff(api.ServiceList{Index: 9, Services: want}, got, details); diff != "" {
			t.Errorf("%s (-want +got):\n%s", query, diff)
		}
	}
}

func TestListServicesCountsConditionsAndZones(t *testing.T) {
	f := newFixture(t)
	warning, preserved := registry.Check{Status: registry.Warning}, registry.Check{
		Status: registry.Warning, Preserved: true,
	}
	f.node.replaceState(1, []registry.Instance{
		{Service: "s", ID: "1", Status: registry.Healthy},
		{Service: "s", ID: "2", Zone: "a", Status: registry.Healthy, Checks: []registry.Check{warning}},
		{Service: "s", ID: "3", Zone: "a", Status: registry.Healthy, Checks: []registry.Check{preserved}},
		{Service: "s", ID: "4", Zone: "a", Status: registry.Unhealthy, Checks: []registry.Check{warning}},
		{
			Service: "s", ID: "5", Zone: "b", Status: registry.Unhealthy,
			Maintenance: registry.Maintenance{Enabled: true},
		},
		{Service: "s", ID: "6", Zone: "b", Status: registry.Unknown},
	}...)
	f.get("/v1/services").
		wantBody(`{"index":1,"services":[{"name":"s","instances":6,"healthy":3,"tags":[],"modify_index":0,` +
			`"unhealthy":1,"unknown":1,"maintenance":1,"warning":1,"preserved":1,` +
			`"zones":{"":{"instances":1,"healthy":1},"a":{"instances":3,"healthy":2},"b":{"instances":2,` +
			`"healthy":0}}}]}`)
}

func TestGetInstanceNotFound(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-2")
	if p := f.get(instance1).wantProblem(api.CodeInstanceNotFound); p.Outcome != "" {
		t.Errorf("a read has the outcome %q; want none", p.Outcome)
	}
	f.get("/v1/services/orders/instances/a").wantProblem(api.CodeServiceNotFound)
}

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.get(history1).wantStatus(200).wantBody(`{"index":0,"transitions":[]}`)
		f.put("payments", "payments-1",
			`{"address": "127.0.0.1", "port": 80, "lease": {"ttl": "3s"}, "checks": [{"type": "http"}]}`)
		f.get("/v1/transitions?service=payments&id=other").wantStatus(200).wantBody(`{"index":1,"transitions":[]}`)

		time.Sleep(123_456_789)
		f.call("PUT", instance1+"/health", `{"check": "http", "status": "unhealthy", "output": "refused"}`).
			wantStatus(200)
		f.call("PUT", instance1+"/health", `{"check": "http", "status": "healthy"}`).wantStatus(200)
		f.apply(operation.ExpireLease{
			Service: "payments", ID: "payments-1", Index: 1,
			Cause: operation.Cause{Period: registry.Duration(3 * time.Second), SeenBy: []string{"n2"}},
		})
		const later = "00.123456789"
		transition := func(index int, seconds, message, change string) string {
			const format = `{"kind":"instance","service":"payments","index":%d,"term":1,` +
				`"time":"2000-01-01T00:00:%sZ","message":"payments: payments-1 %s",` +
				`"instance":{"id":"payments-1","address":"127.0.0.1",%s}}`
			return fmt.Sprintf(format, index, seconds, message, change)
		}
		want := []string{
			transition(4, later, "stopped sending heartbeats (no heartbeat for 3s)",
				`"from":"healthy","to":"unhealthy","cause":"lease_expired",`+
					`"seen_by":["n2"],"period":"3s","since":"heartbeat"`),
			transition(3, later, "became healthy (http)",
				`"from":"unhealthy","to":"healthy","cause":"reported","check":"http"`),
			transition(2, later, "became unhealthy (http: refused)",
				`"from":"unknown","to":"unhealthy","cause":"reported","check":"http","output":"refused"`),
			transition(1, "00", "started", `"from":"absent","to":"unknown","cause":"registered"`),
		}
		r := f.get(history1).wantStatus(200)
		r.wantHeader(api.HeaderIndex, "4")
		r.wantBody(`{"index":4,"transitions":[` + strings.Join(want, ",") + `]}`)

		f.get(history1 + "&min_index=9&wait=1ms").wantProblem(api.CodeIndexNotReached)
		f.get(history1 + "&max_stale=1ms").wantProblem(api.CodeTooStale)
		f.get(history1+"&tag=v2").wantProblem(api.CodeInvalidRequest, "tag")
		f.get(history1 + "&consistency=linearizable").wantStatus(200)

		f.deregister("payments", "payments-1")
		if got := decode[api.TransitionList](f.get(history1).wantStatus(200)); len(got.Transitions) != 5 {
			t.Errorf("%d transitions after the instance was removed, want 5", len(got.Transitions))
		}
	})
}

func TestTransitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.get("/v1/transitions").wantStatus(200).wantBody(`{"index":0,"transitions":[]}`)
		f.register("payments", "payments-1")
		r := httptest.NewRequest("PUT", instance1,
			strings.NewReader(`{"address": "10.0.0.7", "port": 81, "zone": "a", "checks": [{"type": "tcp"}]}`))
		r.Header.Set("User-Agent", "deploy")
		f.serve(r).wantStatus(200)
		f.get("/v1/transitions?consistency=linearizable&limit=1").wantStatus(200).wantBody(
			`{"index":2,"transitions":[{"kind":"instance","service":"payments","index":2,"term":1,` +
				`"time":"2000-01-01T00:00:00Z","by":{"address":"192.0.2.1","user_agent":"deploy"},` +
				`"message":"payments: payments-1 changed the port from 8080 to 81, the zone to a and the checks",` +
				`"instance":{"id":"payments-1","address":"10.0.0.7","from":"healthy","to":"unknown",` +
				`"cause":"registered","changes":[{"field":"port","old":8080,"new":81},{"field":"zone","new":"a"},` +
				`{"field":"checks"}]}}],"truncated":true}`)
		f.get("/v1/transitions?max_stale=1ms").wantProblem(api.CodeTooStale)

		for range 60 { // An instance keeps 100 transitions.
			time.Sleep(time.Second)
			f.deregister("payments", "payments-1")
			f.register("payments", "payments-1")
		}
		list := decode[api.TransitionList](f.get("/v1/transitions?service=payments&id=payments-1"))
		if want := time.Now().Add(-49 * time.Second); list.CompleteSince == nil || !list.CompleteSince.Equal(want) {
			t.Errorf("the history is complete since %v, want %v", list.CompleteSince, want)
		}
	})
}

func TestTransitionParameters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for minute := range 3 { // The virtual time begins at midnight.
			f.register("a/b", fmt.Sprint("i", minute))
			time.Sleep(time.Minute)
		}
		for id := range 1000 {
			f.register("c", fmt.Sprint("i", id))
		}
		for query, want := range map[string]int{
			"": 1000, "limit=7": 7, "limit=2000": 1003, "service=a%2Fb": 3, "id=i1": 2, "service=a%2Fb&id=i1": 1,
			"service=a%2Fb&since=150s": 2, "until=2000-01-01T01:00:30%2B01:00": 1,
			"until=2000-01-01T01:01:30+01:00": 2, // The + is not escaped.
		} {
			if got := decode[api.TransitionList](f.get("/v1/transitions?" + query).
				wantStatus(200)); len(got.Transitions) != want {
				t.Errorf("%q returned %d transitions, want %d", query, len(got.Transitions), want)
			}
		}
		for query, field := range map[string]string{
			"since=yesterday": "since", "since=-2h": "since", "until=02:50": "until", "since=1h&until=2h": "until",
			"limit=0": "limit", "limit=-1": "limit", "service=..": "service", "id=%20": "id", "tag=a": "tag",
			"service=a&service=b": "service",
		} {
			f.get("/v1/transitions?"+query).wantProblem(api.CodeInvalidRequest, field+":")
		}
	})
}

func TestLongPollOfTransitions(t *testing.T) {
	r := pollTest{after: registerSecond, target: "/v1/transitions?service=payments&index=2"}.run(t)
	if got := decode[api.TransitionList](r); len(got.Transitions) != 2 || got.Index != 3 {
		t.Errorf("got %+v, want 2 transitions at index 3", got)
	}
	pollTest{before: registerSecond, target: "/v1/transitions?index=2"}.run(t)
	pollTest{before: registerSecond, target: "/v1/transitions?index=3&wait=8s", wait: 8 * time.Second}.run(t)
	pollTest{
		before: registerSecond, target: "/v1/transitions?service=orders&index=2&wait=8s", wait: 8 * time.Second,
	}.run(t)
}

// discardResponse is a ResponseWriter that keeps only the header.
type discardResponse struct{ header nethttp.Header }

func (w discardResponse) Header() nethttp.Header      { return w.header }
func (w discardResponse) Write(b []byte) (int, error) { return len(b), nil }
func (w discardResponse) WriteHeader(int)             {}

func BenchmarkDiscover(b *testing.B) {
	for _, instances := range []int{10, 1_000} {
		for name, query := range map[string]string{"plain": "", "filtered": "?zone=a"} {
			b.Run(fmt.Sprintf("%s/%d", name, instances), func(b *testing.B) {
				f := newFixture(b)
				for n := range instances {
					i := registry.Instance{
						Service: "payments", ID: fmt.Sprintf("i%04d", n), Address: "10.0.0.7", Port: 80, Zone: "a",
						Tags: []string{"v2", "canary"}, Metadata: map[string]string{"version": "2.3.1"},
					}
					f.apply(operation.Register{Instance: i.Normalize()})
				}
				r := httptest.NewRequest("GET", "/v1/services/payments"+query, nil)
				b.ReportAllocs()
				for b.Loop() {
					f.server.Handler().ServeHTTP(discardResponse{make(nethttp.Header, 16)}, r)
				}
			})
		}
	}
}

func BenchmarkListServices(b *testing.B) {
	for name, path := range map[string]string{"native": "/v1/services", "consul": "/v1/catalog/services"} {
		b.Run(name, func(b *testing.B) {
			f := newFixture(b)
			for n := range 500 {
				f.register(fmt.Sprint("service-", n), "a")
			}
			r := httptest.NewRequest("GET", path, nil)
			f.serve(r).wantStatus(200)
			b.ReportAllocs()
			for b.Loop() {
				f.server.Handler().ServeHTTP(discardResponse{make(nethttp.Header, 16)}, r)
			}
		})
	}
}
