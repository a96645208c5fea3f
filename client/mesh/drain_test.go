package mesh

import (
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// confirmingSource knows which index its watch has acknowledged. The client does the same: a drain waits for that.
type confirmingSource struct {
	lb.Source
	handled atomic.Uint64
	delayed atomic.Int64
}

func (s *confirmingSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range s.Source.(lb.Watcher).Watch(ctx, service) {
			if !yield(snapshot, err) {
				return
			}
			s.handled.Store(snapshot.Index)
		}
	}
}

func (s *confirmingSource) DelayAcknowledgement(string) func() {
	s.delayed.Add(1)
	return func() { s.delayed.Add(-1) }
}

func (s *confirmingSource) CacheError(string) error { return nil }

func (s *confirmingSource) Logger() *slog.Logger { return slog.New(slog.DiscardHandler) }

func (s *confirmingSource) confirmed(index uint64) bool {
	return s.handled.Load() >= index && s.delayed.Load() == 0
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
			eventually(t, "the removal is confirmed", func() bool { return source.confirmed(removal) })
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

func TestUnusedServicesAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		s.serve(new(counter).respond(200))
		tr := s.transport()
		c := &http.Client{Transport: tr}
		get(t, c, 200, "200 ")
		for n := range 100 {
			if response, err := c.Get(fmt.Sprint("http://unknown", n)); err == nil {
				response.Body.Close()
			}
		}
		time.Sleep(11 * time.Minute)
		synctest.Wait()
		if n := len(slices.Collect(tr.calledServices)) + len(tr.pools.instances) + len(tr.pools.pools); n > 0 {
			t.Errorf("%d entries are left, want none", n)
		}
		get(t, c, 200, "200 ")
	})
}
