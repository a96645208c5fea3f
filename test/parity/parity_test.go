package parity

import (
	"slices"
	"sync"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/registry"
)

// check sets a situation up for a new service, and fails the test unless the calls behave as
// expected.
type check func(*service)

// difference is an intended deviation from a situation's check.
type difference struct {
	ways    []way
	reason  string
	instead check // It is nil if the situation can't arise in these ways.
}

var (
	proxies   = []way{viaHTTPProxy, viaGRPCProxy}
	noContext = difference{ways: proxies, reason: "a caller's context does not reach the proxy"}

	idempotent = []registry.Route{{Prefix: pathCount, Idempotent: true}}
	count      = request{path: pathCount}
)

var situations = []struct {
	name       string
	check      check
	difference difference
}{
	// These take the longest, so they start first.
	{name: "rollout rejects a broken version", check: rollOut(codes.Internal, registry.RolloutRolledBack)},
	{name: "rollout promotes a good version", check: rollOut(codes.OK, registry.RolloutPromoted)},
	{name: "drain loses no call", check: drainUnderCalls},

	{name: "name with the domain", check: nameWithDomain},
	{name: "name with a tag", check: nameWithTag},
	{name: "unknown name", check: unknownName},

	{name: "one trace covers two hops", check: traceOverTwoHops},

	{name: "metric of picks", check: measureAfterCalls(3, metric{
		sdk: "lb.picks", proxy: "muster_proxy_requests_total", label: `code="200"`,
	})},
	{
		name: "metric of instances", check: measureAfterCalls(2, metric{sdk: "lb.endpoints"}),
		difference: difference{ways: proxies, reason: "the proxy exports only the events of its balancer"},
	},
	{name: "metric of breakers", check: measureAfterFailures(metric{
		sdk: "breaker.transitions", attribute: attribute.String("state", "open"),
		proxy: "muster_proxy_balancer_events_total", label: `event="breaker open"`,
	}, "i1")},
	{name: "metric of ejections", check: measureAfterFailures(metric{
		sdk: "lb.ejections", proxy: "muster_proxy_balancer_events_total", label: `event="ejected"`,
	}, "i1", "i2")},
	{
		name: "metric of the retry budget", check: exhaustRetryBudget,
		difference: difference{ways: proxies, reason: "the proxy exports only the retries that it has made"},
	},

	{name: "key of a call", check: followKeys(keyInContext), difference: noContext},
	{name: "key in the sticky header", check: followKeys(keyInHeader)},
	{name: "zone of a caller", check: stayInZone(settings{zone: "b"}, request{})},
	{name: "zone of a call", check: stayInZone(settings{zone: "a"}, request{zone: "b"}), difference: noContext},
	{name: "split and pin header", check: followSplitAndPin},

	{name: "timeout", check: limited{handler: hang, want: codes.DeadlineExceeded}.check},
	{name: "route without a timeout", check: limited{request: count, handler: outlastTimeout}.check},
	{
		name:  "timeout of a silent stream",
		check: limited{request: request{stream: true}, handler: hang, want: codes.DeadlineExceeded}.check,
		difference: difference{
			ways: []way{viaResolver}, reason: "the policy applies only to unary calls",
			instead: limited{request: request{stream: true}, handler: outlastTimeout}.check,
		},
	},
	{name: "changed policy", check: followChangedPolicy},

	{name: "no retry by default", check: retried{fails: unavailable, want: codes.Unavailable, tries: 1}.check},
	{name: "no retry on another route", check: retried{
		policy: registry.Policy{Routes: idempotent, Retries: new(2)},
		fails:  unavailable, want: codes.Unavailable, tries: 1,
	}.check},
	{name: "one retry on an idempotent route", check: retried{
		policy: registry.Policy{Routes: idempotent}, request: count,
		fails: unavailable, failures: 1, tries: 2,
	}.check},
	{name: "no second retry by default", check: retried{
		policy: registry.Policy{Routes: idempotent}, request: count,
		fails: unavailable, want: codes.Unavailable, tries: 2,
	}.check},
	{name: "two retries", check: retried{
		policy: registry.Policy{Routes: idempotent, Retries: new(2)}, request: count,
		fails: unavailable, want: codes.Unavailable, tries: 3,
	}.check},
	{name: "zero retries", check: retried{
		policy: registry.Policy{Routes: idempotent, Retries: new(0)}, request: count,
		fails: unavailable, want: codes.Unavailable, tries: 1,
	}.check},
	{name: "retry with an idempotency key", check: retried{
		request: request{header: map[string]string{"idempotency-key": "k1"}},
		fails:   unavailable, failures: 1, tries: 2,
	}.check},
	{name: "no retry of an application's error", check: retried{
		policy: registry.Policy{Routes: idempotent}, request: count,
		fails: respond(codes.Internal), want: codes.Internal, tries: 1,
	}.check},
	{name: "no retry of a rate limit", check: retried{
		policy: registry.Policy{Routes: idempotent}, request: count,
		fails: respond(codes.ResourceExhausted), want: codes.ResourceExhausted, tries: 1,
	}.check},
	{name: "no retry after a crash", check: retried{fails: crash, want: codes.Unavailable, tries: 1}.check},
	{name: "idempotent retry after a crash", check: retried{
		policy: registry.Policy{Routes: idempotent}, request: count,
		fails: crash, failures: 1, tries: 2,
	}.check},
	{
		name: "no retry after the try timeout", check: exceedTryTimeout(codes.DeadlineExceeded),
		difference: difference{
			ways: []way{viaGRPCProxy}, reason: "the proxy reserves DeadlineExceeded for the timeout of the whole call",
			instead: exceedTryTimeout(codes.Unavailable),
		},
	},
	{name: "idempotent retry after the try timeout", check: retried{
		policy: registry.Policy{Routes: idempotent, TryTimeout: tryTimeout}, request: count,
		fails: hang, failures: 1, tries: 2,
	}.check},
	{name: "refused connection fails no call", check: avoidClosedPort},
}

func TestSituations(t *testing.T) {
	for _, situation := range situations {
		t.Run(situation.name, func(t *testing.T) {
			t.Parallel()
			// The checks mostly wait, so all ways run at once, whatever the flag -parallel says.
			var running sync.WaitGroup
			for _, w := range ways {
				running.Go(func() {
					t.Run(string(w), func(t *testing.T) { situation.difference.apply(t, w, situation.check) })
				})
			}
			running.Wait()
		})
	}
}

// apply runs the usual check, unless the way is one that differs.
func (d difference) apply(t *testing.T, w way, usual check) {
	switch {
	case !slices.Contains(d.ways, w):
		usual(newService(t, w))
	case d.instead == nil:
		t.Skip("this does not apply, because " + d.reason)
	default:
		t.Log("this differs, because " + d.reason)
		d.instead(newService(t, w))
	}
}
