package lb_test

import (
	"container/heap"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
)

// simulation is a model of clients that choose among servers, each with its own measurements. The servers have a queue
// and eight workers, and get 70% of the load that they can handle. Arrivals and service times depend on a fixed seed,
// but the strategies draw their own random numbers, so results differ slightly between runs.
type simulation struct {
	random  *rand.Rand
	clients []*lb.Service
	servers []*simServer
	events  eventQueue
	now     time.Duration

	// The results, without the first three seconds.
	latencies     []time.Duration // sorted
	calls, failed int
}

const (
	simClients        = 20
	simServers        = 20
	simWorkers        = 8
	simServiceTime    = 10 * time.Millisecond
	simNetworkLatency = 500 * time.Microsecond
	simWarmup         = 3 * time.Second

	// simClockStep is the resolution of the clock that the strategies see. Each step of virtual time costs CPU time.
	simClockStep = simNetworkLatency
)

type simServer struct {
	busy     int
	queue    []func()
	slowdown func(now time.Duration) float64
	fails    func(now time.Duration) bool
}

type event struct {
	at time.Duration
	f  func()
}

type eventQueue []event

func (q *eventQueue) Len() int           { return len(*q) }
func (q *eventQueue) Less(i, j int) bool { return (*q)[i].at < (*q)[j].at }
func (q *eventQueue) Swap(i, j int)      { (*q)[i], (*q)[j] = (*q)[j], (*q)[i] }
func (q *eventQueue) Push(x any)         { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

func (s *simulation) after(d time.Duration, f func()) { heap.Push(&s.events, event{s.now + d, f}) }

func simulate(t *testing.T, strategy string, duration time.Duration, setUp func(*simulation)) (s *simulation) {
	t.Helper()
	testutil.SkipSlowWithRace(t)
	synctest.Test(t, func(t *testing.T) {
		s = &simulation{random: rand.New(rand.NewPCG(1, 2))}
		for range simClients {
			s.clients = append(s.clients, newService(t, strategy, instances(simServers)))
		}
		for range simServers {
			s.servers = append(s.servers, &simServer{
				slowdown: func(time.Duration) float64 { return 1 }, fails: func(time.Duration) bool { return false },
			})
		}
		setUp(s)
		const rate = 0.7 * simServers * simWorkers / float64(simServiceTime)
		var arrive func()
		arrive = func() {
			if s.now < duration {
				s.after(time.Duration(s.random.ExpFloat64()/rate), arrive)
			}
			s.call(t, s.clients[s.random.IntN(len(s.clients))])
		}
		s.after(0, arrive)
		for start := time.Now(); len(s.events) > 0; {
			e := heap.Pop(&s.events).(event)
			s.now = e.at
			time.Sleep(e.at.Truncate(simClockStep) - time.Since(start))
			e.f()
		}
	})
	slices.Sort(s.latencies)
	return s
}

func (s *simulation) call(t *testing.T, client *lb.Service) {
	call := acquire(t, client)
	start := s.now
	server := s.servers[number(call.Instance().ID)]
	respond := func(outcome lb.Outcome) {
		s.after(simNetworkLatency, func() {
			call.Done(outcome)
			switch {
			case start < simWarmup:
				return
			case outcome.Err != nil:
				s.failed++
			default:
				s.latencies = append(s.latencies, s.now-start)
			}
			s.calls++
		})
	}
	s.after(simNetworkLatency, func() {
		if server.fails(s.now) {
			respond(lb.Outcome{Err: errDown})
			return
		}
		work := func() {
			server.busy++
			serviceTime := s.random.ExpFloat64() * server.slowdown(s.now) * float64(simServiceTime)
			s.after(time.Duration(serviceTime), func() {
				respond(lb.Outcome{})
				server.busy--
				if len(server.queue) > 0 {
					next := server.queue[0]
					server.queue = server.queue[1:]
					next()
				}
			})
		}
		if server.busy < simWorkers {
			work()
		} else {
			server.queue = append(server.queue, work)
		}
	})
}

func (s *simulation) p99() time.Duration { return s.latencies[int(0.99*float64(len(s.latencies)-1))] }

// TestAdaptiveFollowsChangingLatencies makes each server three times slower for a fifth of the time. The 99th
// percentile must be at most 90% of that of least-connections.
func TestAdaptiveFollowsChangingLatencies(t *testing.T) {
	setUp := func(s *simulation) {
		for _, server := range s.servers {
			phase := time.Duration(s.random.Int64N(int64(5 * time.Second)))
			server.slowdown = func(now time.Duration) float64 {
				if (now+phase)%(5*time.Second) < time.Second {
					return 3
				}
				return 1
			}
		}
	}
	const duration = 9 * time.Second
	other, adaptive := simulate(t, "least-connections", duration, setUp).
		p99(), simulate(t, "adaptive", duration, setUp).p99()
	t.Logf("p99 of least-connections: %v, of adaptive: %v", other, adaptive)
	if adaptive > other*9/10 {
		t.Error("p99 of adaptive is too high")
	}
}

// TestAdaptiveAvoidsServerThatFailsAtOnce: a server fails all calls for a third of the time.
func TestAdaptiveAvoidsServerThatFailsAtOnce(t *testing.T) {
	s := simulate(t, "adaptive", 18*time.Second, func(s *simulation) {
		s.servers[7].fails = func(now time.Duration) bool { return now > 5*time.Second && now < 10*time.Second }
	})
	share := float64(s.failed) / float64(s.calls)
	t.Logf("%.3f%% of the calls failed", 100*share)
	if share >= 0.001 {
		t.Error("too many calls failed")
	}
}

func TestAdaptiveUsesSlowServersLess(t *testing.T) {
	s := simulate(t, "adaptive", 6*time.Second, func(s *simulation) {
		for _, server := range s.servers[:len(s.servers)/5] {
			server.slowdown = func(time.Duration) float64 { return 3 }
		}
	})
	if p := s.p99(); p > 75*time.Millisecond {
		t.Errorf("p99 is %v, want at most %v", p, 75*time.Millisecond)
	}
}
