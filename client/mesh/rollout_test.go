package mesh

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/client/mesh/proxied"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// testRollout is a service whose version "new" is the canary, with a transport that calls it.
type testRollout struct {
	*testing.T
	service   *testService
	transport *Transport
	source    lb.Source
}

// newTestRollout starts an instance for each handler. The first n belong to the canary, and the others to "old".
func newTestRollout(t *testing.T, n int, handlers []http.HandlerFunc, opts ...Option) *testRollout {
	s := newTestService(t)
	base := s.serveInMemory(protocols()["HTTP1"], handlers...)
	for k, i := range s.registry.Select("payments", registry.Query{}) {
		i.Metadata = map[string]string{"version": "old"}
		if k < n {
			i.Metadata["version"] = "new"
		}
		if _, err := s.registry.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	source := sourcetest.WithCanary(sourcetest.Counting(s.registry), "new")
	transport := NewTransport(source, append([]Option{WithBase(base), WithBudget(Budget{Floor: 1000})}, opts...)...)
	t.Cleanup(func() { _ = transport.Close() })
	return &testRollout{t, s, transport, source}
}

// userOf returns a context whose calls go to a version first.
func (r *testRollout) userOf(version string) context.Context {
	balancer, err := lb.New("round-robin", r.source)
	if err != nil {
		r.Fatal(err)
	}
	defer balancer.Close()
	for key := "k"; ; key += "k" {
		call, err := balancer.Service("payments").Acquire(r.Context(), lb.Query{Key: key})
		if err != nil {
			r.Fatal(err)
		}
		if call.Instance().Version() == version {
			return WithKey(r.Context(), key)
		}
	}
}

// status makes a call, and returns 0 if it has no response.
func (r *testRollout) status(ctx context.Context, method string, body io.Reader, header ...string) int {
	response, err := r.transport.RoundTrip(newRequest(r, method, "http://payments/", body, header...).WithContext(ctx))
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}

func respondAfter(delay time.Duration, status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		concurrent.Sleep(r.Context(), delay)
		w.WriteHeader(status)
	}
}

func abortResponse(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func TestErrorOfCanaryIsRetriedOnBaseline(t *testing.T) {
	hedging := WithHedging(Hedging{After: time.Second})
	for name, test := range map[string]struct {
		method           string // GET by default
		header           []string
		options          []Option
		canary, baseline http.HandlerFunc // by default, they respond with 500 and 200
		want             int
	}{
		"GET":                 {want: 200},
		"HEAD":                {method: "HEAD", want: 200},
		"PUT":                 {method: "PUT", want: 500},
		"pinned":              {header: []string{"Pin", "new"}, want: 500},
		"another status":      {canary: respondAfter(0, 501), want: 501},
		"no retries":          {options: []Option{WithRetries(0)}, want: 500},
		"no budget":           {options: []Option{WithBudget(Budget{Share: -1, Floor: -1})}, want: 500},
		"baseline says 404":   {baseline: respondAfter(0, 404), want: 404},
		"baseline breaks":     {baseline: abortResponse, want: 500},
		"only baseline again": {baseline: respondAfter(0, 503), options: []Option{WithRetries(5)}, want: 503},
		"a hedge is running": {
			canary: respondAfter(2*time.Second, 500), baseline: respondAfter(2*time.Second, 404),
			options: []Option{hedging, WithRetries(0)}, want: 404,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if test.canary == nil {
					test.canary = respondAfter(0, 500)
				}
				if test.baseline == nil {
					test.baseline = respondAfter(0, 200)
				}
				var canaryTries counter
				canary := func(w http.ResponseWriter, r *http.Request) {
					canaryTries.Add(1)
					test.canary(w, r)
				}
				r := newTestRollout(t, 2, []http.HandlerFunc{canary, canary, test.baseline}, test.options...)
				got := r.status(r.userOf("new"), cmp.Or(test.method, "GET"), nil, test.header...)
				if got != test.want || canaryTries.Load() != 1 {
					t.Errorf("got %d after %d tries at the canary, want %d after 1", got, canaryTries.Load(), test.want)
				}
			})
		})
	}
}

func TestErrorIsFinalUnlessCanaryHasBaseline(t *testing.T) {
	for version, canaries := range map[string]int{"old": 1, "new": 3} {
		synctest.Test(t, func(t *testing.T) {
			var tries counter
			fail := tries.respond(500)
			r := newTestRollout(t, canaries, []http.HandlerFunc{fail, fail, fail})
			if got := r.status(r.userOf(version), "GET", nil); got != 500 || tries.Load() != 1 {
				t.Errorf("%s: got %d after %d tries, want 500 after 1", version, got, tries.Load())
			}
		})
	}
}

// Neither ejection nor a circuit breaker may keep first tries from the canary, or the rollout would lack evidence.
func TestBrokenCanaryFailsNoGetAndKeepsItsShare(t *testing.T) {
	for name, test := range map[string]struct {
		handler http.HandlerFunc
		result  string
	}{
		"500":     {respondAfter(0, 500), "5xx"},
		"502":     {respondAfter(0, 502), "5xx"},
		"503":     {respondAfter(0, 503), "5xx"},
		"broken":  {abortResponse, "broken"},
		"refused": {nil, "refused"},
	} {
		for _, canaries := range []int{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					handlers := []http.HandlerFunc{test.handler, test.handler, respondAfter(0, 200)}[2-canaries:]
					r := newTestRollout(t, canaries, handlers)
					for _, i := range r.service.registry.Select("payments", registry.Query{})[:canaries] {
						if test.handler == nil {
							i.Port = 1
							_, _ = r.service.registry.Register(i)
						}
					}
					ctx := r.userOf("new")
					for range 200 {
						if got := r.status(ctx, "GET", nil); got != 200 {
							t.Fatalf("got status %d", got)
						}
						time.Sleep(500 * time.Millisecond)
					}
					traffictest.WantForRollout(t, r.source, "new: 200 "+test.result)
				})
			})
		}
	}
}

func TestStalledTryIsCountedOnceWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRollout(t, 1, []http.HandlerFunc{respondAfter(time.Minute, 500), respondAfter(0, 200)})
		for _, wantAtEnd := range []func(){
			func() { traffictest.WantForRollout(t, r.source, "") },
			func() { traffictest.Want(t, r.source, "1 of 1 failed, 1 5xx, p1: status 500") },
		} {
			go r.status(r.userOf("new"), "POST", nil)
			time.Sleep(callreport.StallTime - time.Second)
			traffictest.WantForRollout(t, r.source, "")
			time.Sleep(2 * time.Second)
			traffictest.WantForRollout(t, r.source, "new: 1 stalled")
			time.Sleep(time.Minute)
			wantAtEnd()
		}
	})
}

// slowUpload returns a body whose first byte is a minute late.
func slowUpload() io.Reader {
	body, w := io.Pipe()
	time.AfterFunc(time.Minute, func() {
		_, _ = w.Write([]byte("x"))
		_ = w.Close()
	})
	return body
}

func TestWhichTriesStall(t *testing.T) {
	late := respondAfter(time.Minute, 200)
	viaProxy := func(ctx context.Context) context.Context { return proxied.NewContext(ctx, new(proxied.Call)) }
	for name, test := range map[string]struct {
		canary  http.HandlerFunc
		method  string // POST by default
		context func(context.Context) context.Context
		body    func() io.Reader
		header  []string
		want    string
	}{
		"with a body": {
			canary: late, body: func() io.Reader { return strings.NewReader("x") }, want: "new: 1 stalled",
		},
		"hedged GET":  {canary: late, method: "GET", want: "new: 1 stalled"},
		"proxied GET": {canary: late, method: "GET", context: viaProxy, want: "new: 1 stalled"},
		"in time": {
			canary: respondAfter(callreport.StallTime-time.Second, 200), want: "new: 1 success",
		},
		"stream":                   {canary: late, context: WithStream, want: "new: 1 stalled"},
		"pinned":                   {canary: late, header: []string{"Pin", "new"}},
		"slow upload":              {canary: respondAfter(0, 200), body: slowUpload, want: "new: 1 success"},
		"late after a slow upload": {canary: late, body: slowUpload, want: "new: 1 stalled"},
		"slow response body": {
			canary: func(w http.ResponseWriter, _ *http.Request) {
				_ = http.NewResponseController(w).Flush()
				time.Sleep(time.Minute)
			},
			want: "new: 1 success",
		},
		"slow retry": {canary: respondAfter(0, 500), method: "GET", want: "new: 1 5xx"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRollout(t, 1, []http.HandlerFunc{test.canary, respondAfter(20*time.Second, 200)})
				ctx := r.userOf("new")
				if test.context != nil {
					ctx = test.context(ctx)
				}
				var body io.Reader
				if test.body != nil {
					body = test.body()
				}
				if got := r.status(ctx, cmp.Or(test.method, "POST"), body, test.header...); got != 200 {
					t.Errorf("got status %d", got)
				}
				time.Sleep(time.Minute)
				traffictest.WantForRollout(t, r.source, test.want)
			})
		})
	}
}

func TestNothingStallsWithoutRollout(t *testing.T) {
	inVirtualTime(t, "", func(t *testing.T, s *testService, p *protocol) {
		transport, source := s.reportingTransport(WithBase(s.serveInMemory(p, respondAfter(time.Minute, 200))))
		s.setPolicy(registry.Policy{Retries: new(1)})
		callAndRead(transport, newRequest(t, "POST", p.url(), nil))
		traffictest.Want(t, source, "0 of 1 failed, 1 success")
	})
}

// The proxy can see the reset of a stream in the request body before the context ends.
func TestGRPCStreamThatCallerResetsIsSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := newTestService(t), protocols()["unencrypted HTTP2"]
		transport, source := s.reportingTransport(WithBase(s.serveInMemory(p,
			func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "message")
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			})))
		body, w := io.Pipe()
		time.AfterFunc(time.Second, func() { _ = w.CloseWithError(context.Canceled) })
		ctx := proxied.NewContext(t.Context(), new(proxied.Call))
		request := newRequest(t, "POST", p.url(), body, "Content-Type", "application/grpc")
		callAndRead(transport, request.WithContext(ctx))
		traffictest.Want(t, source, "0 of 1 failed, 1 success")
	})
}
