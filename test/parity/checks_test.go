package parity

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/workload"
)

// rollOut starts a version that responds with a code beside two good instances, under calls.
func rollOut(code codes.Code, want registry.RolloutState) check {
	// Without a latency of their own, the versions could differ by a factor of two on a busy machine.
	const latency = 50 * time.Millisecond
	return func(s *service) {
		good := respondAfter(latency, codes.OK)
		s.start(&instance{id: "old1", version: "1", handler: good}, &instance{id: "old2", version: "1", handler: good})
		s.setPolicy(registry.Policy{AutoRollout: new(registry.Duration(10 * time.Second))})
		c := s.newCaller(settings{strategy: "round-robin"})
		calls := s.startCalls(c)
		s.start(&instance{id: "new", version: "2", handler: respondAfter(latency, code)})
		s.awaitVerdict("2", want)
		calls.Stop()

		// The caller learns of the verdict a moment later. Then an accepted version gets every third
		// call, and a rejected one gets none.
		wantNew := 0
		if want.Accepted() {
			wantNew = 4
		}
		testutil.Eventually(s, patience, func() error {
			responses := map[string]int{}
			for range 12 {
				instance, _ := s.call(c, request{})
				responses[instance]++
			}
			if responses["new"] != wantNew || responses[""] > 0 {
				return fmt.Errorf("these instances have responded: %v; want %d calls to new", responses, wantNew)
			}
			return nil
		})
	}
}

func (s *service) awaitVerdict(version string, want registry.RolloutState) {
	s.Helper()
	node, err := apiclient.New(s.registry.URL)
	s.must(err)
	defer node.Close()
	var rollout api.Rollout
	testutil.Eventually(s, patience, func() error {
		response, err := apiclient.Do(s.Context(), node, apiclient.GetRollout(s.name, version))
		if rollout = response.Body; err == nil && rollout.State == registry.RolloutRunning {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("the rollout is still running: %+v", rollout.Progress)
		}
		return err
	})
	if rollout.State != want || rollout.Reason.Code == "no_calls" {
		s.Fatalf("the version is %s, want %s after a comparison: %s", rollout.State, want, rollout.Message)
	}
}

func (s *service) startCalls(c caller) *workload.Calls {
	calls := workload.StartCalls(s.T, func(ctx context.Context) error {
		_, err := c.call(ctx, request{})
		return err
	})
	calls.Await(20)
	return calls
}

// drainUnderCalls replaces the only instance three times. Each one is still handling a call when
// it leaves the registry. The policy forbids retries, which could hide a loss.
func drainUnderCalls(s *service) {
	var holdNext atomic.Bool
	release := make(chan struct{})
	handle := func(ctx context.Context, i *instance) codes.Code {
		if holdNext.CompareAndSwap(true, false) {
			select {
			case <-release:
			case <-s.Context().Done():
			}
		}
		return respondAfter(5*time.Millisecond, codes.OK)(ctx, i)
	}
	s.setPolicy(registry.Policy{Retries: new(0)})
	current := &instance{id: "i0", handler: handle}
	s.start(current)
	calls := s.startCalls(s.newCaller(settings{}))
	for n := range 3 {
		holdNext.Store(true)
		calls.Await(20) // One of these calls is held.
		next := &instance{id: fmt.Sprint("i", n+1), handler: handle}
		s.start(next)
		go func(old *instance) { _ = old.stop() }(current)
		s.awaitListed(current, false)
		calls.Await(20)
		release <- struct{}{}
		s.must(current.stop())
		calls.Await(20)
		current = next
	}
	calls.RequireNoFailure()
}

func nameWithDomain(s *service) {
	s.start(&instance{id: "i1"})
	s.requireInstance(s.newCaller(settings{host: s.name + ".service.muster"}), request{}, "i1")
}

func nameWithTag(s *service) {
	s.start(&instance{id: "plain"}, &instance{id: "tagged", tags: []string{"eu"}, acceptDelay: slowAccept})
	c := s.newCaller(settings{host: "eu." + s.name + ".service.muster", strategy: "round-robin"})
	for range 4 {
		s.requireInstance(c, request{}, "tagged")
	}
}

func unknownName(s *service) { s.requireCode(s.newCaller(settings{}), request{}, codes.Unavailable) }

// traceOverTwoHops calls an instance that calls a second service, once in each way. Each try must
// have one client span and one server span, and so must the proxy.
func traceOverTwoHops(s *service) {
	spansOfHop := func(w way) string {
		if w.usesProxy() {
			return "server client server"
		}
		return "client server"
	}
	for _, secondWay := range ways {
		first, second := newService(s.T, s.way), newService(s.T, secondWay)
		second.start(&instance{id: "second"})
		toSecond := second.newCaller(settings{})
		first.start(&instance{id: "first", handler: func(ctx context.Context, _ *instance) codes.Code {
			_, err := toSecond.call(ctx, request{})
			return status.Code(err)
		}})

		ctx, root := otel.Tracer("parity").Start(s.Context(), "root")
		_, err := first.newCaller(settings{}).call(ctx, request{})
		root.End()
		s.must(err)
		want := spansOfHop(s.way) + " " + spansOfHop(secondWay)
		testutil.Eventually(s, patience, func() error { // A server may end its span after its response.
			if got := kindsBelow(root.SpanContext()); got != want {
				return fmt.Errorf("with %s as the second hop, the spans are %q, want %q", secondWay, got, want)
			}
			return nil
		})
	}
}

// measureAfterCalls makes three calls to a service with two instances.
func measureAfterCalls(want float64, m metric) check {
	return func(s *service) {
		s.start(&instance{id: "i1"}, &instance{id: "i2"})
		c := s.newCaller(settings{})
		for range 3 {
			s.requireCode(c, request{}, codes.OK)
		}
		testutil.Eventually(s, patience, func() error {
			if got := c.measure(m); got != want {
				return fmt.Errorf("%+v is %v, want %v", m, got, want)
			}
			return nil
		})
	}
}

// measureAfterFailures starts instances of which the first fails all calls. The metric must count
// that once.
func measureAfterFailures(m metric, failing string, working ...string) check {
	return func(s *service) {
		s.start(&instance{id: failing, handler: unavailable})
		for _, id := range working {
			s.start(&instance{id: id})
		}
		c := s.newCaller(settings{strategy: "round-robin"})
		testutil.Eventually(s, patience, func() error {
			_, _ = s.call(c, request{})
			if got := c.measure(m); got != 1 {
				return fmt.Errorf("%+v is %v, want 1", m, got)
			}
			return nil
		})
	}
}

// exhaustRetryBudget fails the first try of each call, so that no breaker opens before the budget
// is spent.
func exhaustRetryBudget(s *service) {
	var isFirstTry atomic.Bool
	handle := func(context.Context, *instance) codes.Code {
		if isFirstTry.Swap(false) {
			return codes.Unavailable
		}
		return codes.OK
	}
	s.setPolicy(registry.Policy{Routes: idempotent})
	s.start(&instance{id: "i1", handler: handle}, &instance{id: "i2", handler: handle})
	c := s.newCaller(settings{})
	testutil.Eventually(s, patience, func() error {
		isFirstTry.Store(true)
		if _, err := s.call(c, count); err == nil {
			return errors.New("all calls are retried")
		}
		return nil
	})
	if got := c.measure(metric{sdk: "retry.budget.exhausted"}); got != 1 {
		s.Errorf("the budget has denied %v retries, want 1", got)
	}
}

// slowAccept delays the connections to an instance, so that a gRPC caller is connected to the other
// instances first.
const slowAccept = 50 * time.Millisecond

func keyInContext(key string) request { return request{key: key} }
func keyInHeader(key string) request  { return request{header: map[string]string{"user": key}} }

// followKeys checks that the calls with a key go to the instance that package lb chooses for it,
// from the first call of a caller on.
func followKeys(withKey func(string) request) check {
	return func(s *service) {
		s.setPolicy(registry.Policy{Sticky: registry.Sticky{Header: "User"}})
		s.start(&instance{id: "i1"}, &instance{id: "i2", acceptDelay: slowAccept},
			&instance{id: "i3", acceptDelay: slowAccept})
		reference, err := lb.New("rendezvous", s.registry.Client())
		s.must(err)
		defer reference.Close()
		for n, seen := 0, map[string]bool{}; len(seen) < 3; n++ {
			key := fmt.Sprint("user", n)
			pick, err := reference.Service(s.name).Acquire(s.Context(), lb.Query{Key: key})
			s.must(err)
			pick.Done(lb.Outcome{Result: lb.Success})
			want := pick.Instance().ID
			if seen[want] {
				continue
			}
			seen[want] = true
			c := s.newCaller(settings{strategy: "rendezvous"})
			for range 4 {
				s.requireInstance(c, withKey(key), want)
			}
		}
	}
}

// stayInZone checks that all calls go to the zone b, including the first.
func stayInZone(with settings, r request) check {
	return func(s *service) {
		s.start(&instance{id: "far", zone: "a"}, &instance{id: "near", zone: "b", acceptDelay: slowAccept})
		c := s.newCaller(with)
		for range 10 {
			s.requireInstance(c, r, "near")
		}
	}
}

func followSplitAndPin(s *service) {
	s.setPolicy(registry.Policy{Split: registry.Split{"2": 100}, PinHeader: "Pin"})
	s.start(&instance{id: "v1", version: "1", acceptDelay: slowAccept},
		&instance{id: "v2", version: "2", acceptDelay: slowAccept}, &instance{id: "v3", version: "3"})
	usual, pinned := s.newCaller(settings{}), s.newCaller(settings{})
	for range 4 {
		s.requireInstance(usual, request{}, "v2")
		s.requireInstance(pinned, request{header: map[string]string{"pin": "1"}}, "v1")
	}
}

const (
	timeout    = registry.Duration(100 * time.Millisecond)
	tryTimeout = registry.Duration(2 * time.Second) // A retry must succeed within it on a busy machine.
)

var (
	unavailable    = respond(codes.Unavailable)
	outlastTimeout = respondAfter(3*time.Duration(timeout), codes.OK)
)

// limited is a first call under a policy that has a timeout for all paths except pathCount.
type limited struct {
	request request
	handler handler
	want    codes.Code
}

func (l limited) check(s *service) {
	unlimited := registry.Route{Prefix: pathCount, Timeout: new(registry.Duration(0))}
	s.setPolicy(registry.Policy{Timeout: timeout, Routes: []registry.Route{unlimited}})
	s.start(&instance{id: "i1", handler: l.handler})
	s.requireCode(s.newCaller(settings{}), l.request, l.want)
}

// followChangedPolicy sets and removes a timeout while a caller is connected.
func followChangedPolicy(s *service) {
	s.start(&instance{id: "i1", handler: outlastTimeout})
	c := s.newCaller(settings{})
	s.requireCode(c, request{}, codes.OK)
	for _, step := range []struct {
		timeout registry.Duration
		want    codes.Code
	}{{timeout, codes.DeadlineExceeded}, {0, codes.OK}} {
		s.setPolicy(registry.Policy{Timeout: step.timeout})
		testutil.Eventually(s, patience, func() error {
			if _, err := s.call(c, request{}); status.Code(err) != step.want {
				return fmt.Errorf("with the timeout %v, got the error %v, want %s", step.timeout, err, step.want)
			}
			return nil
		})
	}
}

// retried is a first call to four instances that fail.
type retried struct {
	policy   registry.Policy
	request  request
	fails    handler
	failures int // After so many tries, the instances work. With 0, they never do.

	want  codes.Code
	tries int // Each must go to another instance.
}

func (r retried) check(s *service) {
	var mu sync.Mutex
	var tried []string
	handle := func(ctx context.Context, i *instance) codes.Code {
		mu.Lock()
		tried = append(tried, i.id)
		works := r.failures > 0 && len(tried) > r.failures
		mu.Unlock()
		if works {
			return codes.OK
		}
		return r.fails(ctx, i)
	}
	s.setPolicy(r.policy)
	for n := range 4 {
		s.start(&instance{id: fmt.Sprint("i", n), handler: handle})
	}
	s.requireCode(s.newCaller(settings{}), r.request, r.want)
	mu.Lock()
	defer mu.Unlock()
	distinct := slices.Compact(slices.Sorted(slices.Values(tried)))
	if len(tried) != r.tries || len(distinct) != r.tries {
		s.Errorf("the tries went to %v, want %d different instances", tried, r.tries)
	}
}

func exceedTryTimeout(want codes.Code) check {
	return retried{policy: registry.Policy{TryTimeout: tryTimeout}, fails: hang, want: want, tries: 1}.check
}

// avoidClosedPort makes calls that are not idempotent, but can be repeated because they were never
// sent.
func avoidClosedPort(s *service) {
	closed := netip.MustParseAddrPort(testutil.FreeAddress(s))
	s.registry.Register(registry.Instance{Service: s.name, Address: closed.Addr().String(), Port: int(closed.Port())})
	s.start(&instance{id: "open", acceptDelay: slowAccept})
	c := s.newCaller(settings{strategy: "round-robin"})
	for range 4 {
		s.requireInstance(c, request{}, "open")
	}
}
