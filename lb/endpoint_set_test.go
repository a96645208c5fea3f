package lb

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil/rostertest"
	"github.com/musterhq/muster/registry"
)

func TestCandidatesDoNotDependOnEarlierChanges(t *testing.T) {
	queries := []Query{{}, {Zone: "west"}, {Tag: "primary"}, {Filter: `zone != ""`}}
	rapid.Check(t, func(t *rapid.T) {
		following, _ := New("weighted", nil, WithZone("east"))
		defer following.Close()
		var snapshot roster.Snapshot
		for range 20 {
			snapshot.Instances = snapshot.Instances.With(rostertest.DrawChanges(t))
			snapshot.Policy = rostertest.DrawNextPolicy(t, snapshot.Policy)
			q := rapid.SampledFrom(queries).Draw(t, "query")

			fresh, _ := New("weighted", nil, WithZone("east"))
			want := describeCandidates(t, fresh, snapshot, q)
			_ = fresh.Close()
			if diff := cmp.Diff(want, describeCandidates(t, following, snapshot, q)); diff != "" {
				t.Fatalf("candidates (-fresh +following):\n%s", diff)
			}
		}
	})
}

// describeCandidates returns all that decides where a query goes after a snapshot, as sorted lines.
func describeCandidates(t *rapid.T, b *Balancer, snapshot roster.Snapshot, q Query) (lines []string) {
	b.Service("payments").SetSnapshot(snapshot)
	c, err := b.candidatesOf(t.Context(), "payments")
	if err != nil {
		t.Fatal(err)
	}
	selected := c.selectionFor(&q)
	views := map[string]*view{}
	maps.Copy(views, selected.versions)
	for _, g := range selected.groups {
		views[fmt.Sprint("group ", g.hash, g.share, g.isCanary, g.isUnlisted)] = g.view
	}
	for name, v := range views {
		lines = append(lines, fmt.Sprint(name, " all ", describeEndpoints(v.all), v.localShare))
		for distance, p := range []*pool{&v.near, v.far} {
			if p != nil {
				shares := p.picker.(*weighted).shares
				lines = append(lines, fmt.Sprint(name, distance, describeEndpoints(shares.endpoints), shares.classes))
			}
		}
	}
	slices.Sort(lines)
	return append(lines, fmt.Sprint(selected.err))
}

func describeEndpoints(endpoints []*endpoint) (described []string) {
	for _, e := range endpoints {
		i := e.instance.Load()
		described = append(described, fmt.Sprint(i.ID, i.Port, i.Incarnation, i.Weight))
	}
	return described
}

func TestMadeUpTagsAndUnusedFiltersAreForgotten(t *testing.T) {
	s := newChangingService(t, 3)
	state, _ := s.balancer.stateOf(s.name)
	before := len(state.healthy.divisions)
	_, _ = s.Acquire(t.Context(), Query{Tag: "made-up"})
	if got := len(state.healthy.divisions); got != before {
		t.Errorf("%d divisions after a made-up tag, want %d", got, before)
	}
	_, _ = s.Acquire(t.Context(), Query{Filter: `id != "x"`})
	for range maxUnusedUpdates {
		s.flap()
	}
	if got := len(state.healthy.divisions); got != before {
		t.Errorf("%d divisions long after a filter was used, want %d", got, before)
	}
}

// changingService has three zones, two weights, and two versions with a split.
type changingService struct {
	*Service
	snapshot roster.Snapshot
}

func newChangingService(tb testing.TB, size int) *changingService {
	b, err := New("adaptive", nil, WithZone("0"), WithBreaker(breaker.DefaultConfig()), WithEjection(Ejection{}))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = b.Close() })
	instances := make([]*registry.Instance, size)
	for n := range instances {
		instances[n] = &registry.Instance{
			ID: fmt.Sprint(n), Address: "10.0.0.1", Port: 1 + n, Zone: fmt.Sprint(n % 3), Weight: 100 + n%5/4,
			Tags: []string{"primary"}, Metadata: map[string]string{"version": fmt.Sprint(n % 2)},
			Status: registry.Healthy,
		}
	}
	s := &changingService{Service: b.Service("payments")}
	s.snapshot.Policy = &registry.Policy{Split: registry.Split{"1": 25}}
	s.replace(instances...)
	return s
}

func (s *changingService) replace(instances ...*registry.Instance) {
	s.snapshot.Instances = s.snapshot.Instances.With(nil, instances)
	s.SetSnapshot(s.snapshot)
}

// flap lets one instance fail and recover.
func (s *changingService) flap() {
	healthy := s.snapshot.Instances[len(s.snapshot.Instances)/2]
	failed := *healthy
	failed.Status = registry.Unhealthy
	s.replace(&failed)
	s.replace(healthy)
}

func TestChangeReadsNoOtherInstances(t *testing.T) {
	s := newChangingService(t, 100)
	query := Query{Tag: "primary"}
	_, _ = s.Acquire(t.Context(), query)
	// No source may do this. A balancer that reads these instances again finds no candidate.
	for n, i := range s.snapshot.Instances {
		if n != 50 {
			i.Tags = nil
			i.Status = registry.Unhealthy
		}
	}
	s.flap()
	c, _ := s.balancer.candidatesOf(t.Context(), s.name)
	candidates := 0
	for _, g := range c.selectionFor(&query).groups {
		candidates += len(g.all)
	}
	if candidates != 100 {
		t.Errorf("%d candidates, want all 100", candidates)
	}
}

// BenchmarkChange measures two changes of the health of one instance, and a change of all addresses.
func BenchmarkChange(b *testing.B) {
	for _, size := range []int{3, 30, 2000, 10_000} {
		b.Run(fmt.Sprint("health/", size), func(b *testing.B) {
			s := newChangingService(b, size)
			for b.Loop() {
				s.flap()
				call, err := s.Acquire(b.Context(), Query{Tag: "primary"})
				if err != nil {
					b.Fatal(err)
				}
				call.Done(Outcome{})
			}
		})
		b.Run(fmt.Sprint("all/", size), func(b *testing.B) {
			s := newChangingService(b, size)
			for b.Loop() {
				moved := slices.Clone(s.snapshot.Instances)
				for n := range moved {
					moved[n] = new(*moved[n])
					moved[n].Port++
				}
				s.replace(moved...)
			}
		})
	}
}
