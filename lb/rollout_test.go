package lb_test

import (
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// rolloutSnapshot returns instances whose version is the first letter of their ID. The versions a and b are accepted,
// r is rejected, and c is the canary. Instances whose ID ends with + have three times the weight.
func rolloutSnapshot(limit float64, ids ...string) registry.Snapshot {
	s := registry.Snapshot{Policy: &registry.Policy{PinHeader: "Pin", Rollouts: registry.Rollouts{
		{Version: "a", State: registry.RolloutSkipped},
		{Version: "b", State: registry.RolloutPromoted},
		{Version: "r", State: registry.RolloutRolledBack},
		{Version: "c", State: registry.RolloutRunning, Cap: limit},
	}}}
	for _, id := range ids {
		s.Instances = append(s.Instances, instance(id, func(i *registry.Instance) {
			i.Metadata = map[string]string{"version": id[:1]}
			i.Port += int(id[0])
			if id[len(id)-1] == '+' {
				i.Weight *= 3
			}
		}))
	}
	return s
}

func serviceWith(t *testing.T, snapshot registry.Snapshot, opts ...lb.Option) *lb.Service {
	s := newBalancer(t, "weighted", nil, opts...).Service("payments")
	s.SetSnapshot(roster.Share(snapshot, nil))
	return s
}

func TestSharesInARollout(t *testing.T) {
	type split = registry.Split
	for name, test := range map[string]struct {
		limit float64
		ids   []string
		query lb.Query
		want  split
	}{
		"the cap":            {limit: 5, ids: []string{"a1", "c1"}, want: split{"a": 95, "c": 5}},
		"below the cap":      {limit: 50, ids: []string{"a1", "a2+", "c1"}, want: split{"a": 80, "c": 20}},
		"the fair share":     {ids: []string{"a1", "a2", "a3", "c1"}, want: split{"a": 75, "c": 25}},
		"by weight":          {ids: []string{"a1", "c1+"}, want: split{"a": 25, "c": 75}},
		"no baseline":        {limit: 5, ids: []string{"c1", "r1"}, want: split{"c": 100}},
		"a rejected version": {ids: []string{"a1", "c1", "r1+"}, want: split{"a": 50, "c": 50}},
		"the last resort":    {ids: []string{"r1"}, want: split{"r": 100}},
		"two accepted":       {ids: []string{"a1", "b1+", "c1"}, want: split{"a": 20, "b": 60, "c": 20}},
		"a filter": {
			ids: []string{"a1", "b1+", "c1"}, query: lb.Query{Filter: `id != "b1+"`}, want: split{"a": 50, "c": 50},
		},
		"only the baseline": {ids: []string{"a1", "c1", "r1"}, query: lb.Query{Baseline: true}, want: split{"a": 100}},
	} {
		s := serviceWith(t, rolloutSnapshot(test.limit, test.ids...))
		got := split{}
		for range 20_000 {
			got[versionFor(t, s, test.query)] += 100.0 / 20_000
		}
		if !maps.EqualFunc(got, test.want, func(a, b float64) bool { return math.Abs(a-b) < 2 }) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestBaselineIsBalancedAsWithoutAPolicy(t *testing.T) {
	plain := rolloutSnapshot(0, "a1", "a2", "b1+")
	plain.Policy = nil
	want := countCalls(t, serviceWith(t, plain), 500)
	got := countCalls(t, serviceWith(t, rolloutSnapshot(0, "a1", "a2", "b1+", "r1")), 500)
	// The rotation begins at a random instance.
	if !maps.EqualFunc(got, want, func(a, b int) bool { return max(a-b, b-a) <= 5 }) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestUsersStayWithTheCanaryWhenItsShareGrows(t *testing.T) {
	s := serviceWith(t, rolloutSnapshot(5, "a1", "a2", "c1"))
	var users []string
	for n := range 2000 {
		if user := strconv.Itoa(n); versionFor(t, s, lb.Query{Key: user}) == "c" {
			users = append(users, user)
		}
	}
	if len(users) < 50 {
		t.Fatalf("the canary has only %d users", len(users))
	}
	for _, ids := range [][]string{{"a1", "a2", "c1"}, {"a2", "c1", "c2"}} {
		s.SetSnapshot(roster.Share(rolloutSnapshot(0, ids...), nil))
		if slices.ContainsFunc(users, func(user string) bool { return versionFor(t, s, lb.Query{Key: user}) != "c" }) {
			t.Error("a user has returned to the baseline")
		}
	}
}

func TestRetryPrefersAWorkingBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serviceWith(t, rolloutSnapshot(0, "a1", "a2", "c1", "c2", "r1"),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}),
			lb.WithEjection(lb.Ejection{ConsecutiveFailures: -1}))
		for range 100 {
			if got := triedVersions(t, s, lb.Query{}, lb.Outcome{}); got != "aacc" && got != "caac" {
				t.Fatalf("the tries went to %q", got)
			}
		}
		triedVersions(t, s, lb.Query{Baseline: true}, lb.Outcome{Err: errDown})
		synctest.Wait()
		tried := new(lb.Tried)
		tried.Add("a1")
		if got := versionFor(t, s, lb.Query{Tried: tried}); got != "c" {
			t.Errorf("although the baseline fails, a retry went to %q", got)
		}
	})
}

func TestQueryForTheBaselineFindsNoOtherVersion(t *testing.T) {
	for _, id := range []string{"c1", "r1"} {
		s := serviceWith(t, rolloutSnapshot(0, id))
		if got := triedVersions(t, s, lb.Query{Baseline: true}, lb.Outcome{}); got != "" {
			t.Errorf("the tries went to %q", got)
		}
	}
}

func TestOnCanary(t *testing.T) {
	for name, test := range map[string]struct {
		ids   []string
		query lb.Query
		want  bool
	}{
		"beside the baseline": {ids: []string{"a1", "c1"}, want: true},
		"pinned":              {ids: []string{"a1", "c1"}, query: lb.Query{Header: http.Header{"Pin": {"c"}}}},
		"without a baseline":  {ids: []string{"r1", "c1"}},
	} {
		s := serviceWith(t, rolloutSnapshot(0, test.ids...))
		for range 50 {
			call, err := s.Acquire(t.Context(), test.query)
			if err != nil {
				t.Fatal(err)
			}
			call.Done(lb.Outcome{})
			if version := call.Instance().Version(); call.OnCanary() != (test.want && version == "c") {
				t.Fatalf("%s: OnCanary is %t for version %s", name, call.OnCanary(), version)
			}
		}
	}
}

// calledIDs returns the sorted IDs of the instances that get any of 200 calls.
func calledIDs(t *testing.T, snapshot registry.Snapshot) []string {
	return slices.Sorted(maps.Keys(countCalls(t, serviceWith(t, snapshot), 200)))
}

func TestNewestEntryOfAPortDecidesItsVersion(t *testing.T) {
	for name, test := range map[string]struct {
		incarnations [2]uint64 // of a2 and r1, which have the same port
		rejected     registry.Status
		want         []string
	}{
		"the rejected process is newer": {[2]uint64{1, 2}, registry.Healthy, []string{"a1"}},
		"the accepted process is newer": {[2]uint64{2, 1}, registry.Healthy, []string{"a1", "a2"}},
		"after a restore":               {[2]uint64{1, 1}, registry.Healthy, []string{"a1"}},
		"the newer entry is unhealthy":  {[2]uint64{1, 2}, registry.Unhealthy, []string{"a1", "a2"}},
	} {
		s := rolloutSnapshot(0, "a1", "a2", "r1")
		for n, incarnation := range test.incarnations {
			s.Instances[n+1].Port, s.Instances[n+1].Incarnation = 9000, incarnation
		}
		s.Instances[2].Status = test.rejected
		if got := calledIDs(t, s); !slices.Equal(got, test.want) {
			t.Errorf("%s: the calls went to %q, want %q", name, got, test.want)
		}
	}
}

func TestInvalidVersionGetsCallsOnlyAsTheLastResort(t *testing.T) {
	for _, version := range []string{"", strings.Repeat("x", 129), "\x00"} {
		for _, test := range []struct {
			others, want []string
			duration     time.Duration
		}{
			{[]string{"a1"}, []string{"a1"}, time.Minute},
			{[]string{"none"}, []string{"none"}, time.Minute},
			{nil, []string{"invalid"}, time.Minute},
			{[]string{"a1"}, []string{"a1", "invalid"}, 0},
		} {
			s := rolloutSnapshot(0, append(test.others, "invalid")...)
			s.Policy.AutoRollout = new(registry.Duration(test.duration))
			s.Instances[len(test.others)].Metadata["version"] = version
			if s.Instances[0].ID == "none" {
				s.Instances[0].Metadata = nil
			}
			if got := calledIDs(t, s); !slices.Equal(got, test.want) {
				t.Errorf("version %.9q beside %q: the calls went to %q, want %q", version, test.others, got, test.want)
			}
		}
	}
}
