package lb_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

var errDown = errors.New("down")

// settableSource yields what the test has last set. It supports one watch at a time.
type settableSource struct {
	lb.Source
	started, running atomic.Int64 // watches
	changed          chan struct{}

	mu        sync.Mutex
	instances []registry.Instance
	err       error
}

func newSettableSource(instances []registry.Instance, err error) *settableSource {
	return &settableSource{Source: sourcetest.Empty(), changed: make(chan struct{}, 1), instances: instances, err: err}
}

func (s *settableSource) set(instances []registry.Instance, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.instances, s.err = instances, err
	concurrent.Notify(s.changed)
}

func (s *settableSource) get() (registry.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return registry.Snapshot{Instances: s.instances}, s.err
}

func (s *settableSource) Watch(ctx context.Context, _ string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		s.started.Add(1)
		s.running.Add(1)
		defer s.running.Add(-1)
		for yield(s.get()) && concurrent.Receive(ctx, s.changed) {
			continue
		}
	}
}

// instances returns n healthy instances with the IDs i0000, i0001 and so on.
func instances(n int) (list []registry.Instance) {
	for i := range n {
		list = append(list, instance(fmt.Sprintf("i%04d", i)))
	}
	return list
}

func instance(id string, changes ...func(*registry.Instance)) registry.Instance {
	i := registry.Instance{
		Service: "payments", ID: id, Address: "10.0.0.7", Port: 8080, Weight: 100, Status: registry.Healthy,
	}
	for _, change := range changes {
		change(&i)
	}
	return i
}

func withWeight(weight int) func(*registry.Instance) {
	return func(i *registry.Instance) { i.Weight = weight }
}

func withZone(zone string) func(*registry.Instance) {
	return func(i *registry.Instance) { i.Zone = zone }
}

// number returns the number of an instance of [instances].
func number(id string) (n int) {
	_, _ = fmt.Sscanf(id, "i%d", &n)
	return n
}

func newRegistry(t *testing.T, ids ...string) *registry.Registry {
	t.Helper()
	reg := registry.New()
	for _, id := range ids {
		register(t, reg, id)
	}
	return reg
}

func register(t *testing.T, reg *registry.Registry, id string, changes ...func(*registry.Instance)) {
	t.Helper()
	if _, err := reg.Register(instance(id, changes...)); err != nil {
		t.Fatal(err)
	}
}

func newBalancer(tb testing.TB, strategy string, source lb.Source, opts ...lb.Option) *lb.Balancer {
	tb.Helper()
	b, err := lb.New(strategy, source, opts...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = b.Close() })
	return b
}

// newService returns the handle of a service whose instances do not change.
func newService(tb testing.TB, strategy string, instances []registry.Instance, opts ...lb.Option) *lb.Service {
	tb.Helper()
	return newBalancer(tb, strategy, sourcetest.Fixed(instances), opts...).Service("payments")
}

func acquire(tb testing.TB, s *lb.Service) lb.Call {
	tb.Helper()
	call, err := s.Acquire(tb.Context(), lb.Query{})
	if err != nil {
		tb.Fatal(err)
	}
	return call
}

// countCalls makes successful calls that take no time, and returns their number by instance.
func countCalls(t *testing.T, s *lb.Service, calls int) map[string]int {
	t.Helper()
	byID := map[string]int{}
	for range calls {
		call := acquire(t, s)
		byID[call.Instance().ID]++
		call.Done(lb.Outcome{})
	}
	return byID
}

// callUntil makes one call after the other. Each takes as long as latency returns.
func callUntil(t *testing.T, s *lb.Service, end time.Time, latency func(id string) time.Duration) {
	for time.Now().Before(end) {
		call := acquire(t, s)
		time.Sleep(latency(call.Instance().ID))
		call.Done(lb.Outcome{})
	}
}

// failCalls makes calls until n calls to an instance have failed. All other calls succeed.
func failCalls(t *testing.T, s *lb.Service, id string, n int) {
	t.Helper()
	for range 100000 {
		call := acquire(t, s)
		if call.Instance().ID != id {
			call.Done(lb.Outcome{})
			continue
		}
		call.Done(lb.Outcome{Err: errDown})
		if n--; n == 0 {
			synctest.Wait()
			return
		}
	}
	t.Fatalf("%s got too few calls", id)
}

func endpoints(s *lb.Service) map[string]lb.Endpoint {
	byID := map[string]lb.Endpoint{}
	for _, e := range s.Endpoints() {
		byID[e.ID] = e
	}
	return byID
}

func checkInFlight(t *testing.T, s *lb.Service, want int) {
	t.Helper()
	for _, e := range s.Endpoints() {
		if e.InFlight != want {
			t.Errorf("%s has %d calls in flight, want %d", e.ID, e.InFlight, want)
		}
	}
}
