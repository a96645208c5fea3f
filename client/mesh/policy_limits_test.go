package mesh

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/client/mesh/proxied"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/registry"
)

// setPolicy sets the policy, and gives each instance its ID as its version.
func (s *testService) setPolicy(p registry.Policy) {
	s.t.Helper()
	for _, i := range s.registry.Select("payments", registry.Query{}) {
		i.Metadata = map[string]string{"version": i.ID}
		if _, err := s.registry.Register(i); err != nil {
			s.t.Fatal(err)
		}
	}
	p.Service = "payments"
	if err := s.registry.SetPolicy(p); err != nil {
		s.t.Fatal(err)
	}
}

func seconds(n time.Duration) registry.Duration { return registry.Duration(n * time.Second) }

func TestPolicyLimitsTimeAndTries(t *testing.T) {
	type policy = registry.Policy
	unavailable, grpcUnavailable := new(counter).respond(503), new(counter).respond(200, grpcStatusHeader, "14")
	idempotent := []registry.Route{{Prefix: "/prices/", Idempotent: true}}
	routes := []registry.Route{
		{Prefix: "/"}, {Prefix: "/prices/", Timeout: new(seconds(9))}, {Prefix: "/p", Timeout: new(seconds(1))},
	}
	unlimited := []registry.Route{{Prefix: "/prices/", Timeout: new(seconds(0))}}
	for name, test := range map[string]struct {
		policy   policy
		options  []Option
		context  func(context.Context) context.Context
		deadline time.Duration
		method   string           // POST by default
		handler  http.HandlerFunc // hangs by default

		tries, seconds int64
	}{
		"timeout": {policy: policy{Timeout: seconds(5)}, tries: 1, seconds: 5},
		"timeout of all tries": {
			policy: policy{Timeout: seconds(5), TryTimeout: seconds(2), Retries: new(5)}, method: "PUT",
			tries: 3, seconds: 5,
		},
		"the proxy does not hedge": {
			policy: policy{Timeout: seconds(40)}, method: "GET", tries: 1, seconds: 40,
			context: func(ctx context.Context) context.Context { return proxied.NewContext(ctx, new(proxied.Call)) },
		},
		"a slow read is hedged": {
			policy: policy{Timeout: seconds(4), Retries: new(1)}, method: "GET", tries: 2, seconds: 4,
		},
		"an earlier deadline": {
			policy: policy{Timeout: seconds(5)}, deadline: time.Second, tries: 1, seconds: 1,
		},
		"the longest prefix":    {policy: policy{Timeout: seconds(5), Routes: routes}, tries: 1, seconds: 9},
		"a POST that times out": {policy: policy{TryTimeout: seconds(2), Retries: new(2)}, tries: 1, seconds: 2},
		"a route with more time": {
			policy: policy{Timeout: seconds(5), TryTimeout: seconds(2), Routes: routes}, tries: 1, seconds: 9,
		},
		"a route without a timeout": {
			policy: policy{Timeout: seconds(5), TryTimeout: seconds(2), Routes: unlimited}, tries: 1, seconds: 60,
		},
		"an idempotent POST": {
			policy: policy{TryTimeout: seconds(2), Retries: new(2), Routes: idempotent}, tries: 3, seconds: 6,
		},
		"the try timeout of an option": {
			policy: policy{TryTimeout: seconds(2)}, options: []Option{WithTryTimeout(0)}, tries: 1, seconds: 60,
		},

		"default retries": {policy: policy{Routes: idempotent}, handler: unavailable, tries: 2},
		"retries":         {policy: policy{Retries: new(2)}, method: "GET", handler: unavailable, tries: 3},
		"no retries":      {policy: policy{Retries: new(0)}, method: "GET", handler: unavailable, tries: 1},
		"a POST with 503": {policy: policy{Retries: new(2)}, handler: unavailable, tries: 1},
		"retries of an option": {
			policy: policy{Retries: new(0)}, options: []Option{WithRetries(2)}, method: "GET",
			handler: unavailable, tries: 3,
		},
		"no retries for a call": {
			policy: policy{Retries: new(2)}, context: NoRetry, method: "GET", handler: unavailable, tries: 1,
		},
		"the budget": {
			policy: policy{Retries: new(2)}, options: []Option{WithBudget(Budget{Floor: -1})}, method: "GET",
			handler: unavailable, tries: 1,
		},
		"gRPC": {policy: policy{Retries: new(2)}, handler: grpcUnavailable, tries: 1},
		"retryable gRPC": {
			policy: policy{Retries: new(2)}, context: Retryable, handler: grpcUnavailable, tries: 3,
		},
		"idempotent gRPC": {
			policy: policy{Retries: new(2), Routes: idempotent}, handler: grpcUnavailable, tries: 3,
		},
	} {
		inVirtualTime(t, name, func(t *testing.T, s *testService, p *protocol) {
			var tries counter
			h := func(w http.ResponseWriter, r *http.Request) {
				if tries.Add(1); test.handler != nil {
					test.handler(w, r)
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				<-r.Context().Done()
			}
			transport := s.transport(append([]Option{WithBase(s.serveInMemory(p, h, h, h, h, h))}, test.options...)...)
			s.setPolicy(test.policy)
			ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(test.deadline, time.Minute))
			defer cancel()
			if test.context != nil {
				ctx = test.context(ctx)
			}
			start := time.Now()
			callAndRead(transport, newRequest(t, cmp.Or(test.method, "POST"), "http://payments/prices/7",
				strings.NewReader("x")).WithContext(ctx))
			if took := time.Since(start); tries.Load() != test.tries ||
				took != time.Duration(test.seconds)*time.Second {
				t.Errorf("%d tries in %s, want %d in %d s", tries.Load(), took, test.tries, test.seconds)
			}
		})
	}
}

func TestPolicyTimeoutEndsWithTheHeaders(t *testing.T) {
	inVirtualTime(t, "", func(t *testing.T, s *testService, p *protocol) {
		transport, source := s.reportingTransport(
			WithBase(s.serveInMemory(p, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet {
					_ = http.NewResponseController(w).Flush()
				}
				time.Sleep(time.Minute)
				_, _ = io.WriteString(w, "late")
			})))
		s.setPolicy(registry.Policy{Timeout: seconds(1)})
		c := &http.Client{Transport: transport}
		get(t, c, 200, "late")
		if _, err := post(t, c, nil); !errors.Is(err, ErrPolicyTimeout) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the timeout of the policy", err)
		}
		traffictest.Want(t, source, "1 of 2 failed, 1 success, 1 timeout, p1: timeout")
	})
}

func TestReportsTellPinnedCallsAndRetries(t *testing.T) {
	inVirtualTime(t, "", func(t *testing.T, s *testService, p *protocol) {
		h := new(counter).respond(503)
		transport, source := s.reportingTransport(WithBase(s.serveInMemory(p, h, h)))
		s.setPolicy(registry.Policy{Split: registry.Split{"p2": 0}, PinHeader: "Pin"})
		callAndRead(transport, newRequest(t, "GET", p.url(), nil))
		callAndRead(transport, newRequest(t, "GET", p.url(), nil, "Pin", "p2"))
		tries, retries := traffic.CounterOf(source).TakeReports("shop")[0].Tries, 0
		for _, r := range tries {
			if r.Policy != s.registry.Index() || r.Pinned != (r.Version == "p2") {
				t.Errorf("got %+v", r)
			}
			if r.Retry {
				retries++
			}
		}
		if len(tries) != 4 || retries != 2 {
			t.Errorf("got %+v, want a try and a retry for each version", tries)
		}
	})
}

func TestCanceledTryIsReportedUnderAPolicy(t *testing.T) {
	inVirtualTime(t, "", func(t *testing.T, s *testService, p *protocol) {
		transport, source := s.reportingTransport(WithBase(s.serveInMemory(p, new(counter).respondAfter(time.Second))))
		s.setPolicy(registry.Policy{})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(300*time.Millisecond, cancel)
		callAndRead(transport, newRequest(t, "GET", p.url(), nil).WithContext(ctx))
		callAndRead(transport, newRequest(t, "GET", p.url(), nil))
		traffictest.Want(t, source, "0 of 1 failed, 1 canceled, 1 success")
	})
}

func TestDialerSplitsConnections(t *testing.T) {
	s := newTestService(t)
	s.serveName()
	s.serveName()
	s.serveName()
	s.setPolicy(registry.Policy{Split: registry.Split{"p1": 50, "p3": 0}})
	d := s.dialer()
	addresses := map[string]bool{}
	for range 20 {
		if _, id := dial(t, d, "payments"); id == "p3" {
			t.Fatal("a share of 0 got a connection")
		}
		conn, err := d.DialService(WithKey(t.Context(), "anna"), "payments")
		if err != nil {
			t.Fatal(err)
		}
		addresses[conn.RemoteAddr().String()] = true
		_ = conn.Close()
	}
	if len(addresses) != 1 {
		t.Errorf("one key went to %v", addresses)
	}
}
