package mesh

import (
	"context"
	"fmt"
	"io"
	"iter"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// confirmingSource knows which index all its watches have confirmed. The client does the same: a drain waits for that.
type confirmingSource struct {
	lb.Source

	mu      sync.Mutex
	watches map[*uint64]bool // their confirmed indexes
}

func (s *confirmingSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		confirmed := new(uint64)
		defer s.update(func() { delete(s.watches, confirmed) })
		for snapshot, err := range s.Source.(lb.Watcher).Watch(ctx, service) {
			s.update(func() {
				if !s.watches[confirmed] {
					s.watches[confirmed], *confirmed = true, snapshot.Index-1
				}
			})
			if !yield(snapshot, err) {
				return
			}
			s.update(func() { *confirmed = snapshot.Index })
		}
	}
}

func (s *confirmingSource) update(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches == nil {
		s.watches = map[*uint64]bool{}
	}
	f()
}

func (s *confirmingSource) confirmed() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	lowest := uint64(math.MaxUint64)
	for index := range s.watches {
		lowest = min(lowest, *index)
	}
	return lowest
}

// TestRemovalIsConfirmedAfterRunningRequests: meanwhile, later changes are used immediately.
func TestRemovalIsConfirmedAfterRunningRequests(t *testing.T) {
	for _, latency := range []time.Duration{50 * time.Millisecond, time.Hour} {
		t.Run(latency.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, pools := newTestService(t), newPools(defaultBase())
				id := s.register("10.0.0.1:80")
				source := &confirmingSource{Source: lb.Local(s.registry)}
				var known atomic.Int64
				ctx, cancel := context.WithCancel(t.Context())
				var watching sync.WaitGroup
				watching.Go(func() {
					for snapshot := range (poolSource{source, pools}).Watch(ctx, "payments") {
						known.Store(int64(len(snapshot.Instances)))
					}
				})
				request := pools.acquire(endpoint{"payments", "10.0.0.1", 80})
				synctest.Wait()
				s.deregister(id)
				removal := s.registry.Index()
				time.AfterFunc(latency, request.responded)
				start := time.Now()
				for n := range int64(3) {
					synctest.Wait()
					if known.Load() != n {
						t.Errorf("%d instances are known, want %d", known.Load(), n)
					}
					s.register(fmt.Sprintf("10.0.1.%d:80", n))
				}
				for source.confirmed() < removal {
					time.Sleep(time.Millisecond)
					synctest.Wait()
				}
				if d := time.Since(start); d != min(latency, maxDrainTime) {
					t.Errorf("confirmed after %v, want %v", d, min(latency, maxDrainTime))
				}
				synctest.Wait()
				if index := source.confirmed(); index != s.registry.Index() {
					t.Errorf("confirmed up to %d, want %d", index, s.registry.Index())
				}
				if known.Load() != 3 || len(source.watches) != 1 {
					t.Errorf("%d instances are known, want 3; %d watches, want 1", known.Load(), len(source.watches))
				}
				cancel()
				watching.Wait()
				request.release()
			})
		})
	}
}

// TestDrainWaitsForNextWatch: otherwise changes between the two watches would be confirmed too early.
func TestDrainWaitsForNextWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := false
		w, next := &watchSession{stop: func() { stopped = true }}, &watchSession{current: make(chan struct{})}
		go w.drain(t.Context(), nil, next)
		synctest.Wait()
		if stopped {
			t.Error("the watch was stopped too early")
		}
		close(next.current)
		synctest.Wait()
		if !stopped {
			t.Error("the watch was not stopped")
		}
	})
}

// shutDown stops a server gracefully, and kills it if that takes too long.
func (s *testServer) shutDown(t *testing.T) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	err := s.server.Shutdown(ctx)
	s.kill()
	return err
}

// TestRollingRestartLosesNoPost replaces one server after the other, while POSTs continue at a constant rate. Each server
// is drained: it shuts down when the source has confirmed its removal.
func TestRollingRestartLosesNoPost(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		testRollingRestart(t, p, func(s *testService, server *testServer, source *confirmingSource) {
			s.deregister(server.id)
			removal := s.registry.Index()
			eventually(t, "the removal is confirmed", func() bool { return source.confirmed() >= removal })
			if err := server.shutDown(t); err != nil {
				t.Errorf("a drained server did not shut down: %v", err)
			}
		})
	})
}

// TestHTTP2RestartWithoutDrainLosesNoPost: with GOAWAY, the server tells which requests it has not handled. HTTP/1 can't
// do that.
func TestHTTP2RestartWithoutDrainLosesNoPost(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		if p.major == 2 {
			t.Parallel() // Each shutdown waits for up to a second after its GOAWAY.
			testRollingRestart(t, p, func(s *testService, server *testServer, _ *confirmingSource) {
				// An unused connection that was opened during the shutdown can delay it until the instance is deregistered.
				if err := server.shutDown(t); err != nil {
					t.Logf("a server did not shut down: %v", err)
				}
				s.deregister(server.id)
			})
		}
	})
}

func testRollingRestart(t *testing.T, p *protocol, stop func(*testService, *testServer, *confirmingSource)) {
	s := newTestService(t)
	var served atomic.Int64
	h := Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		served.Add(1)
		body, _ := io.ReadAll(r.Body)
		time.Sleep(2 * time.Millisecond)
		fmt.Fprintf(w, "got %s", body)
	}))
	source := &confirmingSource{Source: lb.Local(s.registry)}
	tr := NewTransport(source, WithBase(p.base()), WithBudget(Budget{Floor: 1000}))
	defer tr.Close()
	servers := make([]*testServer, 4)
	for n := range servers {
		servers[n] = s.start(h, p)
	}
	var finished atomic.Bool
	var calls sync.WaitGroup
	defer calls.Wait()
	defer finished.Store(true) // even after t.Fatal
	made := int64(0)
	calls.Go(func() {
		for ; !finished.Load(); made++ {
			time.Sleep(3 * time.Millisecond)
			calls.Go(func() {
				start := time.Now()
				r, err := (&http.Client{Transport: tr}).Do(newRequest(t, "POST", p.url(), strings.NewReader("ten")))
				if err != nil {
					t.Errorf("after %v: %v", time.Since(start), err)
					return
				}
				defer r.Body.Close()
				if b, err := io.ReadAll(r.Body); err != nil || string(b) != "got ten" || r.ProtoMajor != p.major {
					t.Errorf("got %s %d %q, %v, want the echo of the body over HTTP/%d", r.Proto, r.StatusCode, b, err, p.major)
				}
			})
		}
	})
	restarts := 0
	// However long a restart takes, all servers are replaced, and one of the new ones, too.
	for end := time.Now().Add(time.Second); restarts <= len(servers) || time.Now().Before(end); restarts++ {
		old := servers[restarts%len(servers)]
		servers[restarts%len(servers)] = s.start(h, p)
		stop(s, old, source)
		time.Sleep(50 * time.Millisecond)
	}
	finished.Store(true)
	calls.Wait()
	for _, server := range servers {
		server.kill()
	}
	t.Logf("%d calls, %d restarts", made, restarts)
	if served.Load() != made {
		t.Errorf("%d of %d calls were served", served.Load(), made)
	}
	checkNothingInFlight(t, tr)
}

// polledFunc is a source that can only be polled.
type polledFunc func() ([]registry.Instance, error)

func (f polledFunc) Discover(context.Context, string) ([]registry.Instance, error) { return f() }

// A source like DNS may return other instances each time.
func TestRemovalDoesNotShortenThePauseBetweenPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		polls, pools, began := 0, newPools(defaultBase()), time.Now()
		source := polledFunc(func() ([]registry.Instance, error) {
			if polls > 0 {
				pools.acquire(endpoint{"payments", "127.0.0.1", polls}) // A request waits for the instance that is removed now.
			}
			polls++
			return []registry.Instance{{Address: "127.0.0.1", Port: polls}}, nil
		})
		for range (poolSource{source, pools}).Watch(t.Context(), "payments") {
			if polls == 5 {
				break
			}
		}
		if took := time.Since(began); took != 4*time.Second {
			t.Errorf("five polls took %s, want 4s", took)
		}
	})
}

func TestLocalChangeIsSeenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		c := s.client(WithRetries(0))
		for range 20 {
			s.serve(func(http.ResponseWriter, *http.Request) {})
			response, err := c.Get("http://payments/")
			if err != nil {
				t.Fatalf("after Register: %v", err)
			}
			response.Body.Close()
			s.deregister(fmt.Sprint("p", s.instances))
			if response, err = c.Get("http://payments/"); err == nil {
				response.Body.Close()
				t.Fatal("a call after Deregister has reached the instance")
			}
		}
	})
}
