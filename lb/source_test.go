package lb_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// taggedSource leaves out the instances without tags.
type taggedSource struct{ lb.Source }

func (s taggedSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range s.Source.Watch(ctx, service) {
			hasNoTags := func(i registry.Instance) bool { return len(i.Tags) == 0 }
			snapshot.Instances = slices.DeleteFunc(snapshot.Instances, hasNoTags)
			if !yield(snapshot, err) {
				return
			}
		}
	}
}

func withTag(tag string) func(*registry.Instance) {
	return func(i *registry.Instance) { i.Tags = []string{tag} }
}

func TestAllInstancesComeThroughTheWatchOfAWrapper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := newRegistry(t, "a", "b")
		s := newBalancer(t, "round-robin", taggedSource{lb.Local(reg)}).Service("payments")
		if _, err := s.Acquire(t.Context(), lb.Query{}); !errors.Is(err, registry.ErrServiceNotFound) {
			t.Errorf("without tagged instances: %v, want %v", err, registry.ErrServiceNotFound)
		}
		register(t, reg, "c", withTag("v2"))
		if calls := countCalls(t, s, 10); calls["c"] != 10 {
			t.Errorf("calls: %v, want 10 for c", calls)
		}
	})
}

// The service appears while the watch reads the registry, and leaves while the consumer is busy.
func TestLocalWatchReportsThatAShortLivedServiceHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range testutil.ShortOr(4_000, 20_000) {
			reg := registry.New()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			go func() {
				instance := registry.Instance{Service: "payments", ID: "a", Address: "127.0.0.1", Port: 80}
				if _, err := reg.Register(instance); err != nil {
					t.Error(err)
				}
			}()
			var last registry.Snapshot
			for last = range lb.Local(reg).Watch(ctx, "payments") {
				if len(last.Instances) > 0 {
					_ = reg.Deregister("payments", "a")
				}
			}
			cancel()
			if len(last.Instances) > 0 {
				t.Fatal("the last snapshot has an instance that was deregistered")
			}
		}
	})
}

func TestFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, strategy := range lb.Strategies() {
			for name, opts := range map[string][]lb.Option{
				"": nil, " with breakers": {lb.WithBreaker(breaker.DefaultConfig())},
			} {
				reg := newRegistry(t, "a1")
				register(t, reg, "a2", withTag("v2"))
				register(t, reg, "b1", withZone("eu-1"))
				register(t, reg, "b2", withZone("eu-1"), withTag("v2"))
				byClient := newBalancer(t, strategy, lb.Local(reg), append(opts, lb.WithFilter(`"v2" in tags`))...).
					Service("payments")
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
	if _, err := lb.New("random", sourcetest.Empty(), lb.WithFilter("tags ==")); !errors.Is(err, lb.ErrInvalid) {
		t.Errorf("invalid filter of a balancer: %v, want %v", err, lb.ErrInvalid)
	}
	s := newService(t, "random", instances(3))
	for filter, want := range map[string]error{
		"tags ==": registry.ErrInvalid, `"v2" in tags`: registry.ErrNoHealthyInstances,
	} {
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

func TestLocalChangeIsSeenAtOnce(t *testing.T) {
	reg := registry.New()
	b := newBalancer(t, "round-robin", lb.Local(reg))
	check := func(errOfChange error, wantID string, wantErr error) {
		t.Helper()
		if errOfChange != nil {
			t.Fatal(errOfChange)
		}
		if i, err := b.SelectInstance(t.Context(), "payments"); i.ID != wantID || !errors.Is(err, wantErr) {
			t.Fatalf("got %q, %v; want %q, %v", i.ID, err, wantID, wantErr)
		}
	}
	check(nil, "", registry.ErrServiceNotFound)
	for n := range 200 {
		_, err := reg.Register(registry.Instance{Service: fmt.Sprint("other-", n), Address: "10.0.0.7", Port: 80})
		check(err, "", registry.ErrServiceNotFound)
		_, err = reg.Register(instance("a"))
		check(err, "a", nil)
		check(reg.ReportHealth("payments", "a", "", registry.Report{Status: registry.Unhealthy}), "",
			registry.ErrNoHealthyInstances)
		check(reg.ReportHealth("payments", "a", "", registry.Report{Status: registry.Healthy}), "a", nil)
		check(reg.Deregister("payments", "a"), "", registry.ErrServiceNotFound)
	}
}

// Each goroutine changes its own instance, and asks for it with a filter. New balancers cover the first call, too.
func TestConcurrentCallersSeeTheirLocalChanges(t *testing.T) {
	for range testutil.ShortOr(10, 50) {
		reg := newRegistry(t, "stays")
		s := newBalancer(t, "least-connections", lb.Local(reg)).Service("payments")
		var wg sync.WaitGroup
		for _, i := range instances(8) {
			wg.Go(func() {
				q := lb.Query{Filter: fmt.Sprintf("id == %q", i.ID)}
				for range 5 {
					_, _ = reg.Register(i)
					if _, err := s.Acquire(t.Context(), q); err != nil {
						t.Errorf("after Register: %v", err)
					}
					_ = reg.Deregister("payments", i.ID)
					if _, err := s.Acquire(t.Context(), q); !errors.Is(err, registry.ErrNoHealthyInstances) {
						t.Errorf("after Deregister: %v, want %v", err, registry.ErrNoHealthyInstances)
					}
				}
			})
		}
		if wg.Wait(); t.Failed() {
			return
		}
	}
}

func TestLocalChangeIsSeenInOnChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := newRegistry(t, "a")
		var b *lb.Balancer
		var chosen registry.Instance
		b = newBalancer(t, "round-robin", lb.Local(reg), lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}),
			lb.WithOnChange(func(lb.Event) {
				register(t, reg, "b")
				chosen, _ = b.SelectInstance(t.Context(), "payments")
			}))
		failCalls(t, b.Service("payments"), "a", 1)
		if chosen.ID != "b" {
			t.Errorf("chose %q, want b", chosen.ID)
		}
	})
}

func TestExpiredInstanceIsDroppedOnlyAfterAFailedConnection(t *testing.T) {
	for name, c := range map[string]struct {
		waited  time.Duration
		outcome lb.Outcome
		dropped bool
	}{
		"refused": {0, lb.Outcome{Err: &net.OpError{Op: "dial", Err: errDown}}, true},
		"a short deadline": {
			500 * time.Millisecond, lb.Outcome{Result: lb.DeadlineExceeded, NoConnection: true}, true,
		},
		"no time for a connection": {
			time.Millisecond, lb.Outcome{Result: lb.DeadlineExceeded, NoConnection: true}, false,
		},
		"a failed call": {time.Second, lb.Outcome{Err: errDown}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, i := newBalancer(t, "adaptive", nil).Service("payments"), instance("p1")
			i.Lease = &registry.Lease{}
			s.SetSnapshot(roster.Share(registry.Snapshot{Instances: []registry.Instance{i}}, nil))
			i.Status, i.Expired = registry.Unhealthy, true
			s.SetSnapshot(roster.Share(registry.Snapshot{Instances: []registry.Instance{i}}, nil))
			call := acquire(t, s)
			time.Sleep(c.waited)
			call.Done(c.outcome)
			if _, err := s.Acquire(t.Context(), lb.Query{}); errors.Is(err,
				registry.ErrNoHealthyInstances) != c.dropped {
				t.Errorf("%s: the next call has the error %v; want dropped: %v", name, err, c.dropped)
			}
		})
	}
}
