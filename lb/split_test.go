package lb_test

import (
	"fmt"
	"maps"
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// versioned returns a registry with a policy. The first letter of an ID is the version, the zone and the tag of the
// instance.
func versioned(t *testing.T, p registry.Policy, ids ...string) *registry.Registry {
	t.Helper()
	reg := registry.New()
	setPolicy(t, reg, p)
	for _, id := range ids {
		register(t, reg, id, func(i *registry.Instance) {
			i.Metadata, i.Zone, i.Tags = map[string]string{"version": id[:1]}, id[:1], []string{id[:1]}
			i.Port += int(id[0])
		})
	}
	return reg
}

func setPolicy(t *testing.T, reg *registry.Registry, p registry.Policy) {
	t.Helper()
	p.Service = "Payments"
	if err := reg.SetPolicy(p); err != nil {
		t.Fatal(err)
	}
}

func payments(t *testing.T, reg *registry.Registry, opts ...lb.Option) *lb.Service {
	return newBalancer(t, "round-robin", lb.Local(reg), opts...).Service("payments")
}

func versionFor(t *testing.T, s *lb.Service, q lb.Query) string {
	call, err := s.Acquire(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	call.Done(lb.Outcome{})
	return call.Instance().Version()
}

// triedVersions returns the versions of the tries of a call that is retried as long as possible.
func triedVersions(t *testing.T, s *lb.Service, q lb.Query, o lb.Outcome) string {
	var versions strings.Builder
	for q.Tried = new(lb.Tried); ; {
		call, err := s.Acquire(t.Context(), q)
		if err != nil {
			return versions.String()
		}
		call.Done(o)
		q.Tried.Add(call.Instance().ID)
		versions.WriteString(call.Instance().Version())
	}
}

func TestShareDependsOnNeitherStrategyNorSpeed(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	const fast, slow = time.Millisecond, 100 * time.Millisecond
	for _, strategy := range lb.Strategies() {
		for _, canary := range testutil.ShortOr([]time.Duration{slow}, []time.Duration{fast, slow}) {
			synctest.Test(t, func(t *testing.T) {
				reg := versioned(t, registry.Policy{Split: registry.Split{"b": 5}}, "a1", "a2", "a3", "b1", "b2")
				s := newBalancer(t, strategy, lb.Local(reg), lb.WithBreaker(breaker.DefaultConfig())).
					Service("payments")
				latencies, calls := map[string]time.Duration{"a": 10 * time.Millisecond, "b": canary}, map[string]int{}
				for range 20_000 {
					call := acquire(t, s)
					calls[call.Instance().Version()]++
					time.Sleep(latencies[call.Instance().Version()])
					call.Done(lb.Outcome{})
				}
				if calls["b"] < 800 || calls["b"] > 1200 {
					t.Errorf("%s, canary with %s: got %v, want 4 to 6%% for b", strategy, canary, calls)
				}
			})
		}
	}
}

func TestShares(t *testing.T) {
	type split = registry.Split
	pin := func(version string) lb.Query { return lb.Query{Header: http.Header{"Pin": {version}}} }
	for name, test := range map[string]struct {
		split, want split
		query       lb.Query
		options     []lb.Option
	}{
		"the others share the rest": {split: split{"b": 20}, want: split{"a": 40, "b": 20, "c": 40}},
		"several versions":          {split: split{"b": 20, "c": 70}, want: split{"a": 10, "b": 20, "c": 70}},
		"an empty group":            {split: split{"x": 60, "b": 10, "c": 10}, want: split{"a": 50, "b": 25, "c": 25}},
		"an empty rest":             {split: split{"a": 1, "b": 3, "c": 0}, want: split{"a": 25, "b": 75}},
		"nothing is left":           {split: split{"b": 100}, want: split{"b": 100}},
		"only shares of 0":          {split: split{"x": 100}, want: split{"a": 33, "b": 33, "c": 33}},
		"a zone": {
			split: split{"b": 20, "c": 0}, want: split{"a": 80, "b": 20}, query: lb.Query{Zone: "b"},
		},
		"a filter": {
			split: split{"b": 20}, want: split{"b": 20, "c": 80}, query: lb.Query{Filter: `zone != "a"`},
		},
		"a tag with a share of 0": {split: split{"b": 0}, want: split{"b": 100}, query: lb.Query{Tag: "b"}},
		"a pin with a share of 0": {split: split{"b": 0}, want: split{"b": 100}, query: pin("b")},
		"a pin without a split":   {want: split{"c": 100}, query: pin("c")},
		"a pin without instances": {split: split{"b": 0}, want: split{"a": 50, "c": 50}, query: pin("x")},
		"a pin that a filter denies": {
			want: split{"a": 100}, query: pin("b"), options: []lb.Option{lb.WithFilter(`zone == "a"`)},
		},
	} {
		s := payments(t, versioned(t, registry.Policy{Split: test.split, PinHeader: "pin"}, "a1", "b1", "c1"),
			test.options...)
		got := split{}
		for range 4000 {
			got[versionFor(t, s, test.query)] += 100.0 / 4000
		}
		if !maps.EqualFunc(got, test.want, func(a, b float64) bool { return math.Abs(a-b) < 5 }) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestRetryPrefersAnotherGroup(t *testing.T) {
	s := payments(t, versioned(t, registry.Policy{Split: registry.Split{"b": 5, "c": 0}}, "a1", "a2", "b1", "b2", "c1"))
	for range 100 {
		if got := triedVersions(t, s, lb.Query{}, lb.Outcome{}); len(got) != 4 || got[0] == got[1] ||
			strings.Contains(got, "c") {
			t.Fatalf("the tries went to %q, want a and b in turn", got)
		}
	}
}

func TestPinnedCallLeavesOnlyAVersionThatIsNotRunning(t *testing.T) {
	s := payments(t, versioned(t, registry.Policy{Split: registry.Split{"b": 5}, PinHeader: "Pin"}, "a1", "b1", "b2"))
	pinned := lb.Query{Header: http.Header{"Pin": {"b"}}}
	if got := triedVersions(t, s, pinned, lb.Outcome{Err: errDown}); got != "bb" {
		t.Errorf("after errors, the tries went to %q", got)
	}
	if got := triedVersions(t, s, pinned, lb.Outcome{Err: errDown, NoConnection: true}); got != "bba" {
		t.Errorf("without connections, the tries went to %q", got)
	}
}

// A refused call goes to another version by its retry. If later calls went there at once, they would not notice that
// the instance is back.
func TestOpenBreakersPassOnAShareOnlyIfConnectionsTimeOut(t *testing.T) {
	for name, test := range map[string]struct {
		fail func(*lb.Call)
		want string
	}{
		"broken":    {func(c *lb.Call) { c.Done(lb.Outcome{Err: errDown}) }, "b"},
		"refused":   {func(c *lb.Call) { c.Done(lb.Outcome{Err: errDown, NoConnection: true}) }, "b"},
		"timed out": {timeOut, "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			reg := versioned(t, registry.Policy{Split: registry.Split{"b": 90, "c": 0}}, "a1", "b1", "c1")
			s := payments(t, reg, lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}))
			test.fail(new(awaitCallTo(t, s, "b1")))
			synctest.Wait()

			calls := map[string]int{}
			for range 200 {
				call := acquire(t, s)
				calls[call.Instance().Version()]++
				if call.LastResort() {
					t.Fatalf("%s: a call is a last resort although it can be retried at another version", name)
				}
			}
			if calls[test.want] < 150 || calls["c"] > 0 {
				t.Errorf("%s: the calls went to %v, want most for %s", name, calls, test.want)
			}

			time.Sleep(time.Minute)
			if calls := countCalls(t, s, 200); calls["b1"] < 140 {
				t.Errorf("%s: after the recovery: %v", name, calls)
			}
		})
	}
}

func TestStickyValueChoosesTheInstanceWithRendezvous(t *testing.T) {
	reg := versioned(t, registry.Policy{Sticky: registry.Sticky{Cookie: "session"}}, "a1", "a2", "a3")
	s := newBalancer(t, "rendezvous", lb.Local(reg), threeFailures).Service("payments")
	used := map[string]bool{}
	for session := range 50 {
		if session == 25 { // A broken path opens all circuit breakers.
			for range 100 {
				call := acquire(t, s)
				call.Done(lb.Outcome{Err: errDown})
			}
		}
		ofSession := map[string]bool{}
		query := lb.Query{Header: http.Header{"Cookie": {fmt.Sprint("session=", session)}}}
		for range 10 { // The calls keep waiting, as long polls do.
			call, err := s.Acquire(t.Context(), query)
			if err != nil {
				t.Fatal(err)
			}
			ofSession[call.Instance().ID] = true
		}
		if len(ofSession) != 1 {
			t.Fatalf("the calls of a session went to %v, want one instance", ofSession)
		}
		maps.Copy(used, ofSession)
	}
	if len(used) != 3 {
		t.Errorf("the sessions went to %v, want all instances", used)
	}
}

func TestStickyUsersKeepTheirVersion(t *testing.T) {
	regA, regB := versioned(t, registry.Policy{}, "a1", "b1", "c1"),
		versioned(t, registry.Policy{}, "a7", "a8", "b9", "c9")
	byHeader, byCookie := payments(t, regA), newBalancer(t, "adaptive", lb.Local(regB)).Service("payments")
	onCanary := map[string]bool{}
	// The numbers of users are exact, because callers of different releases must agree.
	for _, step := range []struct{ share, users int }{{5, 108}, {25, 528}, {50, 1017}} {
		split := registry.Split{"b": float64(step.share), "c": 10}
		setPolicy(t, regA, registry.Policy{Split: split, Sticky: registry.Sticky{Header: "x-user"}})
		setPolicy(t, regB, registry.Policy{Split: split, Sticky: registry.Sticky{Cookie: "session"}})
		for n := range 2000 {
			user := strconv.Itoa(n)
			version := versionFor(t, byHeader, lb.Query{Header: http.Header{"X-User": {user}}})
			if version != versionFor(t, byCookie,
				lb.Query{Header: http.Header{"Cookie": {"theme=dark; session=" + user}}}) ||
				version != versionFor(t, byHeader, lb.Query{Key: user, Header: http.Header{"X-User": {"other"}}}) {
				t.Fatalf("the callers disagree about user %s", user)
			}
			if version == "b" {
				onCanary[user] = true
			} else if onCanary[user] {
				t.Fatalf("user %s has left the canary at %d%%", user, step.share)
			}
		}
		if len(onCanary) != step.users {
			t.Errorf("%d%% has %d users, want %d", step.share, len(onCanary), step.users)
		}
	}
}

func TestNextCallFollowsAChangedPolicy(t *testing.T) {
	reg := versioned(t, registry.Policy{}, "a1", "b1")
	b := newBalancer(t, "round-robin", lb.Local(reg))
	for _, version := range []string{"a", "a", "b", "b", "a"} {
		setPolicy(t, reg, registry.Policy{Split: registry.Split{version: 100}})
		if i, err := b.SelectInstance(t.Context(), "payments"); i.Version() != version {
			t.Errorf("got %s and the error %v, want version %s", i.ID, err, version)
		}
	}
	reg.DeletePolicy("PAYMENTS")
	if calls := countCalls(t, b.Service("payments"), 10); calls["b1"] != 5 {
		t.Errorf("without a policy: %v", calls)
	}
}
