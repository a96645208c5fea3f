package lb_test

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// watchedSource is what a client is to a balancer.
type watchedSource interface {
	lb.Source
	lb.Watcher
}

// taggedSource leaves out instances in Discover, and inherits Watch.
type taggedSource struct{ watchedSource }

func (s taggedSource) Discover(ctx context.Context, service string) ([]registry.Instance, error) {
	all, err := s.watchedSource.Discover(ctx, service)
	return slices.DeleteFunc(all, func(i registry.Instance) bool { return len(i.Tags) == 0 }), err
}

func withTag(tag string) func(*registry.Instance) {
	return func(i *registry.Instance) { i.Tags = []string{tag} }
}

func TestSourceThatOverridesOnlyDiscover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := newRegistry(t, "a", "b")
		s := newBalancer(t, "round-robin", taggedSource{lb.Local(reg).(watchedSource)}).Service("payments")
		if _, err := s.Acquire(t.Context(), lb.Query{}); !errors.Is(err, registry.ErrNoHealthyInstances) {
			t.Errorf("without tagged instances: %v, want %v", err, registry.ErrNoHealthyInstances)
		}
		register(t, reg, "c", withTag("v2"))
		synctest.Wait()
		if calls := countCalls(t, s, 10); calls["c"] != 10 {
			t.Errorf("calls: %v, want 10 for c", calls)
		}
	})
}

func TestFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, strategy := range lb.Strategies() {
			for name, opts := range map[string][]lb.Option{"": nil, " with breakers": {lb.WithBreaker(breaker.DefaultConfig())}} {
				reg := newRegistry(t, "a1")
				register(t, reg, "a2", withTag("v2"))
				register(t, reg, "b1", withZone("eu-1"))
				register(t, reg, "b2", withZone("eu-1"), withTag("v2"))
				byClient := newBalancer(t, strategy, lb.Local(reg), append(opts, lb.WithFilter(`"v2" in tags`))...).Service("payments")
				byCall := newBalancer(t, strategy, lb.Local(reg), opts...).Service("payments")
				for _, c := range []struct {
					service *lb.Service
					query   lb.Query
					want    []string
				}{
					{byClient, lb.Query{}, []string{"a2", "b2"}},
					{byClient, lb.Query{Filter: `zone == "eu-1"`}, []string{"b2"}},
					{byCall, lb.Query{Filter: `"v2" in tags`}, []string{"a2", "b2"}},
					{byCall, lb.Query{Filter: `"v2" in tags`, Zone: "eu-1"}, []string{"b2"}},
					{byCall, lb.Query{Filter: `zone == "eu-1"`}, []string{"b1", "b2"}},
				} {
					chosen := map[string]bool{}
					for range 50 {
						call, err := c.service.Acquire(t.Context(), c.query)
						if err != nil {
							t.Fatal(err)
						}
						chosen[call.Instance().ID] = true
						call.Done(lb.Outcome{})
					}
					for id := range chosen {
						if !slices.Contains(c.want, id) {
							t.Errorf("%s%s, %+v: chose %s, want %v", strategy, name, c.query, id, c.want)
						}
					}
				}
			}
		}
	})
}

func TestFilterErrors(t *testing.T) {
	if _, err := lb.New("random", fixedSource(instances(1)), lb.WithFilter("tags ==")); !errors.Is(err, lb.ErrInvalid) {
		t.Errorf("invalid filter of a balancer: %v, want %v", err, lb.ErrInvalid)
	}
	s := newService(t, "random", instances(3))
	for filter, want := range map[string]error{"tags ==": registry.ErrInvalid, `"v2" in tags`: registry.ErrNoHealthyInstances} {
		if _, err := s.Acquire(t.Context(), lb.Query{Filter: filter}); !errors.Is(err, want) {
			t.Errorf("call with the filter %s: got %v, want %v", filter, err, want)
		}
	}
}

// TestFilterUsesEjectedInstances: the only instance that matches is ejected.
func TestFilterUsesEjectedInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := append(instances(9), instance("v2", withTag("v2")))
		s := newService(t, "round-robin", list, lb.WithEjection(lb.Ejection{ConsecutiveFailures: 3}))
		failCalls(t, s, "v2", 3)
		if state := endpoints(s)["v2"].State; state != lb.Ejected {
			t.Fatalf("the instance is %s, want %v", state, lb.Ejected)
		}
		if _, err := s.Acquire(t.Context(), lb.Query{Filter: `"v2" in tags`}); err != nil {
			t.Error(err)
		}
	})
}

// emptySource says that no instance is healthy, and returns the unhealthy one with that error.
type emptySource struct{}

func (emptySource) Discover(context.Context, string) ([]registry.Instance, error) {
	return []registry.Instance{{ID: "a", Status: registry.Unhealthy}}, registry.ErrNoHealthyInstances
}

// emptiedWatcher yields the instances of another source, and then the same with an error that says that there are none.
type emptiedWatcher struct{ lb.Source }

func (w emptiedWatcher) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		instances, err := w.Discover(ctx, service)
		if snapshot := (registry.Snapshot{Instances: instances}); yield(snapshot, err) && yield(snapshot, registry.ErrNoHealthyInstances) {
			<-ctx.Done()
		}
	}
}

func TestErrorOfASourceWithoutInstancesEmptiesTheService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, source := range []lb.Source{emptySource{}, emptiedWatcher{lb.Local(newRegistry(t, "a"))}} {
			s := newBalancer(t, "round-robin", source).Service("payments")
			_, _ = s.Acquire(t.Context(), lb.Query{}) // starts the watch
			synctest.Wait()
			if _, err := s.Acquire(t.Context(), lb.Query{}); !errors.Is(err, registry.ErrNoHealthyInstances) {
				t.Errorf("%T: %v, want %v", source, err, registry.ErrNoHealthyInstances)
			}
		}
	})
}
