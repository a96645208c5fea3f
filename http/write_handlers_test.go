package http

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

func TestRegister(t *testing.T) {
	f := newFixture(t)
	first := f.call("PUT", instance1, minimalInstance).wantStatus(201)
	first.wantHeader("Location", "../../../.."+instance1)
	created := decode[registry.Instance](first)
	want := registry.Instance{
		Service: "payments", ID: "payments-1", Address: "10.0.0.7", Port: 8080, Weight: 100, Status: registry.Healthy,
		CreateIndex: 1, ModifyIndex: 1, Incarnation: 1, StatusSince: f.node.State().Service("payments").ChangedAt(),
	}
	if diff := cmp.Diff(want, created); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	again := f.call("PUT", instance1, minimalInstance).wantStatus(200)
	again.wantHeader(api.HeaderIndex, "2")
	if diff := cmp.Diff(created, decode[registry.Instance](again)); diff != "" {
		t.Errorf("the same registration changed the instance (-before +after):\n%s", diff)
	}
	i := f.put("payments", "payments-1", `{"address": "10.0.0.8", "port": 8080, "metadata": {"q": "a<b & c>d"}}`)
	if i.ModifyIndex != 3 || i.CreateIndex != 1 {
		t.Errorf("after a change, modify_index is %d and create_index is %d; want 3 and 1", i.ModifyIndex,
			i.CreateIndex)
	}
	if body := f.get(instance1).Body.String(); !strings.Contains(body, `"a<b & c>d"`) {
		t.Errorf("HTML is escaped in %s; want the text as it was sent", body)
	}
}

func TestWritesNameTheirClient(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	send := func(method, target, body, address, agent string) api.Origin {
		t.Helper()
		r, err := parseRequest(method, target, body, "User-Agent: "+agent)
		if err != nil {
			t.Fatal(err)
		}
		r.RemoteAddr = address
		f.serve(r).wantStatus(200)
		newest := decode[api.TransitionList](f.get(api.PathTransitions)).Transitions[0]
		if newest.Index != f.node.State().Index() || newest.By == nil {
			t.Fatalf("%s %s: the newest transition is %+v, want that of this request", method, target, newest)
		}
		return *newest.By
	}
	snapshot := f.get(api.PathSnapshot).wantStatus(200).Body.String()
	for _, request := range [][3]string{
		{"PUT", instance1, `{"address": "10.0.0.7", "port": 81}`},
		{"PUT", instance1 + "/health", `{"status": "unhealthy"}`},
		{
			"POST", api.PathBatch,
			`{"operations": [{"health": {"service": "payments", "id": "payments-1", "status": "unknown"}}]}`,
		},
		{"PUT", instance1 + "/maintenance", `{"enabled": true}`},
		{"DELETE", instance1, ""},
		{"PUT", api.PathSnapshot, snapshot},
	} {
		got := send(request[0], request[1], request[2], "10.0.0.7:4711", "deploy (anna@host)")
		if want := (api.Origin{Address: "10.0.0.7", UserAgent: "deploy (anna@host)"}); got != want {
			t.Errorf("%s %s is by %v; want %v", request[0], request[1], got, want)
		}
	}
	for agent, want := range map[string]string{
		"":                            "",
		strings.Repeat("é", 1000):     strings.Repeat("é", maxUserAgent/2),
		"a\u202eb\xff\tc":             "abc",
		"x" + strings.Repeat("é", 99): "x" + strings.Repeat("é", (maxUserAgent-1)/2),
	} {
		f.register("payments", "payments-1")
		got := send("DELETE", instance1, "", "[fe80::1%eth0]:4711", agent)
		if got != (api.Origin{Address: "fe80::1%eth0", UserAgent: want}) {
			t.Errorf("%q became %q; want %q from fe80::1%%eth0", agent, got, want)
		}
	}
}

func TestRegisterWithPost(t *testing.T) {
	f := newFixture(t)
	for body, path := range map[string]string{
		`{"id": "a", "address": "10.0.0.7", "port": 80}`: "/v1/services/web/instances/a",
		`{"address": "10.0.0.7", "port": 80}`:            "/v1/services/web/instances/10.0.0.7:80",
		`{"address": "::1", "port": 80}`:                 "/v1/services/web/instances/::1:80",
	} {
		f.call("POST", "/v1/services/web/instances", body).wantStatus(201).wantHeader("Location", "../../.."+path)
		f.get(path).wantStatus(200)
	}
}

func TestInvalidRegistration(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for field, body := range map[string]string{
		"address":            `{"port": 80}`,
		"port":               `{"address": "10.0.0.7"}`,
		"weight":             `{"address": "10.0.0.7", "port": 80, "weight": 65536}`,
		"tags[0]":            `{"address": "10.0.0.7", "port": 80, "tags": [""]}`,
		"lease.ttl":          `{"address": "10.0.0.7", "port": 80, "lease": {"ttl": "1ms"}}`,
		"checks[0].interval": `{"address": "10.0.0.7", "port": 80, "checks": [{"type": "tcp", "interval": "1ms"}]}`,
		"metadata":           `{"address": "10.0.0.7", "port": 80, "metadata": {"k": "\u202e"}}`,
		`service: "orders" in the body does not match`: `{"service": "orders", "address": "10.0.0.7", "port": 80}`,
		`id: "p2" in the body does not match`:          `{"id": "p2", "address": "10.0.0.7", "port": 80}`,
	} {
		f.call("PUT", instance1, body).wantFailedWrite(api.CodeInvalidRequest, api.NotApplied, field)
	}
	f.call("POST", "/v1/services/payments/instances", `{"service": "orders", "address": "10.0.0.7", "port": 80}`).
		wantProblem(api.CodeInvalidRequest, "service")
}

func TestResponseCanBeRegisteredAgain(t *testing.T) {
	f := newFixture(t)
	f.put("payments", "payments-1", `{"address": "10.0.0.7", "port": 8080, "zone": "eu-1a", "tags": ["v2"],
		"metadata": {"version": "2.3.1"}, "lease": {"ttl": "15s", "deregister_after": "10m"},
		"checks": [{"type": "http", "interval": "10s"}]}`)
	f.call("PUT", instance1+"/maintenance", `{"enabled": true, "reason": "deploy"}`).wantStatus(200)
	f.call("PUT", instance1+"/health", `{"check": "http", "status": "warning", "output": "slow"}`).wantStatus(200)

	before := f.get(instance1).wantStatus(200)
	after := f.call("PUT", instance1, before.Body.String()).wantStatus(200)
	if diff := cmp.Diff(decode[registry.Instance](before), decode[registry.Instance](after)); diff != "" {
		t.Errorf("the registration changed the instance (-before +after):\n%s", diff)
	}
}

func TestDigestDependsOnRegistrationOnly(t *testing.T) {
	f := newFixture(t)
	first := f.call("PUT", instance1, minimalInstance)
	i := decode[registry.Instance](first)
	digest := codec.Digest(&i)
	first.wantHeader(api.HeaderDigest, digest)
	f.call("PUT", instance1+"/health", `{"status": "unhealthy"}`).wantStatus(200)
	f.call("PUT", instance1, minimalInstance).wantHeader(api.HeaderDigest, digest)
}

func TestDeregister(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	r := f.call("DELETE", instance1, "").wantStatus(200)
	r.wantHeader(api.HeaderIndex, "2")
	r.wantBody(`{"index":2}`)
	f.get(instance1).wantProblem(api.CodeServiceNotFound)
	again := f.call("DELETE", instance1, "")
	again.wantFailedWrite(api.CodeInstanceNotFound, api.NotApplied)
	again.wantHeader(api.HeaderIndex, "3") // at which the state refused the write
}

func TestReportHealth(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	r := f.call("PUT", instance1+"/health", `{"status": "unhealthy", "output": "out of memory"}`).wantStatus(200)
	if i := decode[registry.Instance](r); i.Status != registry.Unhealthy || i.Reported.Output != "out of memory" {
		t.Errorf("got status %q, output %q; want unhealthy and out of memory", i.Status, i.Reported.Output)
	}
	f.get("/v1/services/payments").wantStatus(200).wantBody(`{"index":2,"service":"payments","instances":[]}`)

	f.put("payments", "payments-1",
		`{"address": "10.0.0.7", "port": 80, "checks": [{"type": "http"}, {"type": "tcp"}]}`)
	i := decode[registry.Instance](f.call("PUT", instance1+"/health", `{"check": "tcp", "status": "healthy"}`).
		wantStatus(200))
	if i.Checks[0].Status != registry.Unknown || i.Checks[1].Status != registry.Healthy {
		t.Errorf("the checks are %q and %q; want unknown and healthy", i.Checks[0].Status, i.Checks[1].Status)
	}

	defer f.wantNoWrite()()
	f.call("PUT", instance1+"/health", `{"check": "grpc", "status": "healthy"}`).
		wantProblem(api.CodeCheckNotFound, "grpc")
	f.call("PUT", "/v1/services/payments/instances/other/health", `{"status": "healthy"}`).
		wantProblem(api.CodeInstanceNotFound)
	for _, body := range []string{`{}`, `{"status": "passing"}`, `{"status": "warning"}`, `{"status": null}`} {
		f.call("PUT", instance1+"/health", body).wantProblem(api.CodeInvalidRequest, "status")
	}
}

func TestMaintenance(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	r := f.call("PUT", instance1+"/maintenance", `{"enabled": true, "reason": "deploy"}`).wantStatus(200)
	if i := decode[registry.Instance](r); !i.Maintenance.Enabled || i.Maintenance.Reason != "deploy" {
		t.Errorf("got %+v; want a maintenance with the reason deploy", i.Maintenance)
	}
	if i := f.put("payments", "payments-1", `{"address": "10.0.0.8", "port": 80}`); !i.Maintenance.Enabled {
		t.Error("a registration ended the maintenance; want it kept")
	}
	f.call("PUT", instance1+"/maintenance", `{"reason": "deploy"}`).wantProblem(api.CodeInvalidRequest, "enabled")
	f.call("PUT", instance1+"/maintenance", `{"enabled": false}`).wantStatus(200)
	if found := decode[api.DiscoverResponse](f.get("/v1/services/payments")); len(found.Instances) != 1 {
		t.Errorf("%d instances are discovered after the maintenance; want 1", len(found.Instances))
	}
}

const register2 = `{"register": {"service": "payments", "id": "payments-2", "address": "10.0.0.8", "port": 80}}`

func batchBody(operations ...string) string {
	return `{"operations": [` + strings.Join(operations, ", ") + `]}`
}

func TestFailedWritesHaveOutcome(t *testing.T) {
	f := newFixture(t)
	for _, test := range []struct {
		err     error
		code    api.Code
		outcome api.Outcome
	}{
		{fault.ErrNoLeader, api.CodeNoLeader, api.NotApplied},
		{fault.Unknown(fault.ErrNoLeader), api.CodeNoLeader, api.OutcomeUnknown},
		{fault.ErrTimeout, api.CodeTimeout, api.NotApplied},
		{fault.ErrOverloaded, api.CodeOverloaded, api.NotApplied},
		{fault.ErrDiskFull, api.CodeDiskFull, api.NotApplied},
		{errors.New("broken"), api.CodeInternal, api.NotApplied},
	} {
		f.node.submitErr = test.err
		for _, r := range []result{
			f.call("PUT", instance1, minimalInstance),
			f.call("DELETE", instance1, ""),
			f.call("PUT", instance1+"/health", `{"status": "healthy"}`),
			f.call("PUT", instance1+"/maintenance", `{"enabled": true}`),
			f.call("POST", "/v1/batch", batchBody(register2)),
		} {
			r.wantFailedWrite(test.code, test.outcome)
		}
	}
}

func TestWriteTimeout(t *testing.T) {
	for name, test := range map[string]struct {
		err     error // of the node, in addition to that of the context
		code    api.Code
		outcome api.Outcome
	}{
		"submitted": {nil, api.CodeTimeout, api.OutcomeUnknown},
		"no leader": {fault.ErrNoLeader, api.CodeNoLeader, api.NotApplied},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.node.submit = func(ctx context.Context) error {
					<-ctx.Done()
					return errors.Join(test.err, ctx.Err())
				}
				start := time.Now()
				f.call("PUT", instance1, minimalInstance).wantFailedWrite(test.code, test.outcome)
				wantDuration(t, start, writeTimeout)
			})
		})
	}
}

// openGateway opens an acknowledging watch of the service payments that acknowledges nothing by itself.
// It returns its id.
func (f *fixture) openGateway() string {
	f.Helper()
	request := node.WatchRequest{Services: []string{"payments"}, Ack: "gateway"}
	w, err := f.node.Node.Watch(f.Context(), node.Caller{}, request)
	if err != nil {
		f.Fatal(err)
	}
	first := make(chan []byte)
	go func() {
		_ = w.Run(f.Context(), func(events ...watch.Event) error {
			if events[0].Kind == api.EventHello {
				first <- events[0].Data
			}
			return nil
		}, func() {})
	}()
	var hello api.Hello
	if err := json.Unmarshal(<-first, &hello); err != nil {
		f.Fatal(err)
	}
	return hello.Watch
}

// newDrainFixture returns a fixture with an instance, and the id of an acknowledging watch of its service.
func newDrainFixture(t *testing.T) (*fixture, string) {
	t.Helper()
	f := newReadFixture(t)
	return f, f.openGateway()
}

func (f *fixture) acknowledge(w string, index uint64) result {
	f.Helper()
	return f.call("POST", api.PathWatchAck(w), fmt.Sprintf(`{"index": %d}`, index))
}

func TestDrain(t *testing.T) {
	for name, test := range map[string]struct {
		query string
		after func(f *fixture, w string) // runs half a second after the deregistration
		took  time.Duration
		body  string
	}{
		"acknowledged": {"?drain=5s", func(f *fixture, w string) {
			f.acknowledge(w, 2).wantStatus(204)
		}, time.Second / 2, `{"index":2,"confirmed":1,"unconfirmed":[]}`},
		"acknowledged an earlier index": {"?drain=5s", func(f *fixture, w string) {
			f.acknowledge(w, 1).wantStatus(204)
		}, 5 * time.Second, `{"index":2,"confirmed":0,"unconfirmed":["gateway"]}`},
		"ended watch": {"?drain=5s", func(f *fixture, w string) {
			f.call("DELETE", api.PathWatchID(w), "").wantStatus(204).wantCommonHeaders()
			f.call("DELETE", api.PathWatchID(w), "").wantProblem(api.CodeWatchNotFound)
			f.call("DELETE", api.PathWatchID(w)+"?drain=1s", "").wantProblem(api.CodeInvalidRequest, "drain")
		}, time.Second / 2, `{"index":2,"confirmed":0,"unconfirmed":[]}`},
		"server stops": {"?drain=1m", func(f *fixture, _ string) {
			f.node.Node.BeginShutdown()
		}, time.Second / 2, `{"index":2,"confirmed":0,"unconfirmed":["gateway"]}`},
		"without drain": {"", nil, 0, `{"index":2}`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, w := newDrainFixture(t)
				start := time.Now()
				if test.after != nil {
					time.AfterFunc(time.Second/2, func() { test.after(f, w) })
				}
				f.call("DELETE", instance1+test.query, "").wantStatus(200).wantBody(test.body)
				wantDuration(t, start, test.took)
				synctest.Wait()
			})
		})
	}
	f := newFixture(t)
	f.register("payments", "payments-1")
	f.call("DELETE", instance1+"?drain=1m", "").wantStatus(200).wantBody(`{"index":2,"confirmed":0,"unconfirmed":[]}`)
}

func TestDrainEndsWhenClientDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newDrainFixture(t)
		ctx, disconnect := context.WithCancel(t.Context())
		start := time.Now()
		var request sync.WaitGroup
		request.Go(func() { f.serve(httptest.NewRequestWithContext(ctx, "DELETE", instance1+"?drain=1m", nil)) })
		synctest.Wait()
		disconnect()
		request.Wait()
		wantDuration(t, start, 0)
	})
}

func TestDrainMayExceedResponseTimeout(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "payments-1")
		n.openGateway()
		start := time.Now()
		n.send("DELETE", instance1+"?drain=1m", "").wantBody(`{"index":2,"confirmed":0,"unconfirmed":["gateway"]}`)
		wantDuration(t, start, api.MaxDrain)
	})
}

func TestFailedDeregistrationDoesNotDrain(t *testing.T) {
	f, _ := newDrainFixture(t)
	defer f.wantNoWrite()()
	for _, drain := range []string{"0s", "61s", "-1s", "soon", "", "5"} {
		f.call("DELETE", instance1+"?drain="+drain, "").wantProblem(api.CodeInvalidRequest, "drain")
	}
	f.call("DELETE", "/v1/services/payments/instances/other?drain=1m", "").wantProblem(api.CodeInstanceNotFound)
	f.call("DELETE", instance1+"?drain=1m", "", `If-Match: "7"`).wantProblem(api.CodePreconditionFailed)
	f.node.submitErr = fault.ErrNoLeader
	f.call("DELETE", instance1+"?drain=1m", "").wantProblem(api.CodeNoLeader)
}

func TestCallReports(t *testing.T) {
	const calls = `"calls": [{"from": "web", "to": "payments", "period": "8s", "count": 100, "failed": 2,
		"latencies": [{"up_to": "5ms", "count": 98}, {"up_to": "380ms", "count": 1}, {"up_to": "1h", "count": 1}],
		"retries": 25,
		"tries": [{"version": "2.4", "result": "5xx", "count": 27, "policy": 9, "pinned": true}],
		"instances": [{"id": "p1", "failed_tries": 27, "cause": "status 503", "failing": true}]}]`
	f := newFixture(t)
	for _, bad := range []struct{ old, new, detail string }{
		{"web", "w b", "calls[0].from"},
		{"payments", "", "not a valid name"},
		{"8s", "6m", "calls[0].period"},
		{"100", "0", "calls[0].count"},
		{"100", "1", "calls[0].failed"},
		{"380ms", "-1s", "calls[0].latencies[1]"},
		{"5xx", "6xx", "calls[0].tries[0].result"},
		{"27", "0", "calls[0].tries[0].count"},
		{"2.4", strings.Repeat("4", 129), "calls[0].tries[0].version"},
		{"p1", "p 1", "calls[0].instances[0].id"},
		{"503", strings.Repeat("5", 129), "calls[0].instances[0].cause"},
	} {
		body := "{" + strings.Replace(calls, bad.old, bad.new, 1) + "}"
		f.call("POST", api.PathHeartbeats, body).wantProblem(api.CodeInvalidRequest, bad.detail)
	}
	f.node.submitErr = fault.ErrNoLeader
	f.call("POST", api.PathHeartbeats, `{"instances": [{"service": "a", "id": "b"}], `+calls+"}").
		wantProblem(api.CodeNoLeader)
	f.call("POST", api.PathHeartbeats, "{"+calls+"}").
		wantBody(`{"renewed":0,"missing":[],"mismatched":[],"next_report":"5s"}`)

	const (
		stats   = `"rate":12.5,"failed_ratio":0.02,"failing":true,"retry_ratio":0.2,"p99":"390ms"`
		pair    = `{"from":"web","to":"payments",` + stats + `}`
		service = `{"service":"payments",` + stats + `,"results":{"5xx":27},` +
			`"versions":[{"version":"2.4","tries":27,"traffic_ratio":1,"failed_ratio":1,"failing":true,"p99":"0s",` +
			`"results":{"5xx":27}}],` +
			`"instances":[{"id":"p1","failed_tries":27,"cause":"status 503","failing":false}]}` // p1 is not registered.
	)
	for query, want := range map[string][]any{
		"":                            {"5m0s", pair, service},
		"?service=payments&window=1m": {"1m0s", pair, service},
		"?service=web":                {"5m0s", pair, ""},
		"?service=orders&window=1s":   {"25s", "", ""},
	} {
		f.get(api.PathCalls + query).
			wantBody(fmt.Sprintf(`{"window":%q,"calls":[%s],"services":[%s],"missing_nodes":[]}`, want...))
	}
	f.get(api.PathCalls+"?window=6m").wantProblem(api.CodeInvalidRequest, "at most 5m")
}

func TestTotalsOfCallsNeedOnlyTheCalledService(t *testing.T) {
	f := newFixture(t, secure("public"))
	f.call("POST", api.PathHeartbeats, `{"calls": [{"from": "secret", "to": "payments", "period": "10s", "count": 50},
		{"from": "payments", "to": "secret", "period": "10s", "count": 50},
		{"from": "secret", "to": "public", "period": "10s", "count": 50}]}`,
		f.token("admin", operator).header).wantStatus(200)
	got := decode[api.CallList](f.get(api.PathCalls,
		f.token("team", auth.Permissions{Read: auth.Patterns{"payments"}}).header))
	if len(got.Calls) != 0 || len(got.Services) != 1 || got.Services[0].Service != "payments" {
		t.Errorf("got %+v, want only the totals of payments", got)
	}
}

func BenchmarkRegister(b *testing.B) {
	f := newFixture(b)
	b.ReportAllocs()
	for b.Loop() {
		r := httptest.NewRequest("PUT", "/v1/services/payments/instances/p1",
			strings.NewReader(`{"address":"10.0.0.7","port":80}`))
		// Tracing is off, so the node ignores it.
		r.Header.Set("Traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
		w := httptest.NewRecorder()
		if f.server.Handler().ServeHTTP(w, r); w.Code >= 300 {
			b.Fatalf("got %d %s, want success", w.Code, w.Body)
		}
	}
}

func TestCallSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, secure())
		admin, shop := f.token("admin", operator).header,
			f.token("shop", auth.Permissions{Read: auth.Patterns{"payments", "web"}}).header
		time.Sleep(time.Until(time.Date(2000, 1, 1, 1, 0, 10, 0, time.UTC)))
		f.call("POST", api.PathHeartbeats,
			`{"calls": [{"from": "web", "to": "payments", "period": "10s", "count": 50, "failed": 1},
			{"from": "secret", "to": "payments", "period": "10s", "count": 50}]}`, admin).wantStatus(200)
		time.Sleep(time.Minute)
		f.get(api.PathCallSeries+"?service=payments&service=web", shop).
			wantBody(`{"step":"10s","services":{"payments":` +
				`[{"time":"2000-01-01T01:00:00Z","count":50,"rate":5,"failed_ratio":0.02,"failing":true,"p99":"0s"}],` +
				`"web":[]},` +
				`"missing_nodes":[]}`)
		f.get(api.PathCallSeries+"?service=payments&service=secret", shop).wantProblem(api.CodeForbidden)
		f.get(api.PathCallSeries, shop).wantProblem(api.CodeInvalidRequest, "between 1 and 30")
		f.get(api.PathCallSeries+"?"+strings.Repeat("service=web&", 31), shop).
			wantProblem(api.CodeInvalidRequest, "got 31")
		f.get(api.PathCallSeries+"?service=web+secret", admin).wantProblem(api.CodeInvalidRequest, "not a valid name")
	})
}
