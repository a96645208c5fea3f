package check

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// schedulerTest runs a scheduler in fake time. It is the prober, and records all runs.
type schedulerTest struct {
	*testing.T
	config    SchedulerConfig
	scheduler *Scheduler
	stop      func()
	begin     time.Time
	state     *catalog.State

	mu      sync.Mutex
	results map[string]probe.Result  // by address; passed by default
	delays  map[string]time.Duration // by address
	probes  []probed
	running map[string]int // by address and check
	runs    []Run
}

type probed struct {
	address  string
	at       time.Duration
	last     bool // on its connection
	identity string
}

func testScheduler(t *testing.T, config SchedulerConfig, test func(*schedulerTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &schedulerTest{T: t, begin: time.Now(), state: catalog.NewState(), results: map[string]probe.Result{},
			delays: map[string]time.Duration{}, running: map[string]int{}}
		config.Prober, config.Report = s, s.report
		s.start(config, maxRunning)
		test(s)
		s.stop()
	})
}

func (s *schedulerTest) start(config SchedulerConfig, limit int) {
	s.config, s.scheduler = config, NewScheduler(config)
	s.scheduler.fast, s.scheduler.slow = make(chan struct{}, limit), make(chan struct{}, limit)
	s.scheduler.Replaced(s.state)
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan struct{})
	go func() {
		s.scheduler.Run(ctx)
		close(done)
	}()
	s.stop = func() {
		cancel()
		<-done
	}
}

func (s *schedulerTest) Probe(ctx context.Context, t probe.Target) probe.Result {
	if !admitted(t) {
		return probe.Result{Outcome: probe.Error}
	}
	s.mu.Lock()
	s.probes = append(s.probes, probed{t.Address, time.Since(s.begin), t.Close, t.Identity})
	check := t.Address + t.Check.Name
	if s.running[check]++; s.running[check] > 1 {
		s.Errorf("%s runs twice at the same time", check)
	}
	result, ok := s.results[t.Address]
	delay := s.delays[t.Address]
	s.mu.Unlock()
	if !ok {
		result = probe.Result{Outcome: probe.Passed, Output: "200 OK"}
	}
	if delay > 0 {
		concurrent.Sleep(ctx, delay)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[check]--
	return result
}

func (s *schedulerTest) report(_ context.Context, r Run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs = append(s.runs, r)
}

// respond sets the result of later probes of an address.
func (s *schedulerTest) respond(address string, outcome probe.Outcome, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.results[address], s.delays[address] = probe.Result{Outcome: outcome}, delay
}

// after waits and returns the probes and runs since the last call.
func (s *schedulerTest) after(d time.Duration) (probes []probed, runs []Run) {
	synctest.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	probes, runs = s.probes, s.runs
	s.probes, s.runs = nil, nil
	return probes, runs
}

func (s *schedulerTest) apply(ops ...operation.Operation) {
	s.Helper()
	txn := s.state.Txn()
	for n, op := range ops {
		if _, err := txn.Apply(s.state.Index()+uint64(n)+1, op); err != nil {
			s.Fatal(err)
		}
	}
	s.state = txn.Commit()
	s.scheduler.Applied(txn.ChangesFrom(0))
}

func (s *schedulerTest) setStatus(id string, status registry.Status) {
	s.Helper()
	s.apply(operation.ReportHealth{Service: "web", ID: id, Check: "http", Report: registry.Report{Status: status}})
}

// register registers an instance with an HTTP check that runs every 10 s. Its address is its ID.
func register(id string, edits ...func(*registry.Instance)) operation.Register {
	i := registry.Instance{
		Service: "web", ID: id, Address: id, Port: 80, Checks: []registry.Check{{Type: registry.CheckHTTP}},
	}
	for _, edit := range edits {
		edit(&i)
	}
	return operation.Register{Instance: i.Normalize()}
}

func registerMany(n int) (ops []operation.Operation) {
	for k := range n {
		ops = append(ops, register(fmt.Sprintf("web-%d", k)))
	}
	return ops
}

func TestNewCheckRunsAtOnceAndThenAtItsInterval(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		time.Sleep(3 * time.Second)
		s.apply(register("web-1"))
		if probes, runs := s.after(0); len(probes) != 1 || runs[0].Status != registry.Healthy {
			t.Fatalf("%v, %+v; want one healthy run immediately", probes, runs)
		}
		s.setStatus("web-1", registry.Healthy)
		probes, _ := s.after(5 * time.Minute)
		if n := len(probes); n < 29 || n > 30 {
			t.Fatalf("%d runs in five minutes; want 29 or 30", n)
		}
		if !slices.ContainsFunc(probes, func(p probed) bool { return p.last }) {
			t.Error("the check never uses a new connection")
		}
		if first := probes[0].at - 3*time.Second; first < 5*time.Second || first > 15*time.Second {
			t.Errorf("second run after %s; want 5s to 15s", first)
		}
		for n := range len(probes) - 1 {
			if gap := probes[n+1].at - probes[n].at; gap != 10*time.Second {
				t.Errorf("next run after %s; want 10s", gap)
			}
		}
	})
}

func TestManyRegistrationsAreCheckedAtASteadyRate(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		time.Sleep(timerGranularity / 2)
		s.apply(registerMany(10_000)...)
		for second := range 12 {
			if probes, _ := s.after(time.Second); len(probes) < 700 || len(probes) > 1150 {
				t.Errorf("%d checks in second %d; want 700 to 1150", len(probes), second)
			}
		}
	})
}

func TestRestartKeepsTheTimesOfChecks(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		times := func() map[string]time.Duration {
			times := map[string]time.Duration{}
			probes, _ := s.after(10 * time.Second)
			for _, p := range probes {
				times[p.address] = p.at % (10 * time.Second)
			}
			return times
		}
		s.apply(registerMany(100)...)
		s.after(time.Minute)
		before := times()
		s.stop()
		time.Sleep(3333 * time.Millisecond)
		s.start(s.config, maxRunning)
		s.after(time.Minute)
		if diff := cmp.Diff(before, times()); diff != "" || len(before) != 100 {
			t.Errorf("%d checks (-before +after):\n%s", len(before), diff)
		}
	})
}

func TestReassignedChecksRunWithinTheirInterval(t *testing.T) {
	assigned := false
	isAssigned := func(_, id string) bool { return assigned && id != "web-7" }
	testScheduler(t, SchedulerConfig{Assigned: isAssigned}, func(s *schedulerTest) {
		s.apply(registerMany(100)...)
		for k := range 100 {
			s.setStatus("web-"+strconv.Itoa(k), registry.Healthy)
		}
		if probes, _ := s.after(time.Minute); len(probes) > 0 {
			t.Fatalf("checks of another node ran: %v", probes)
		}
		assigned = true
		s.scheduler.reassign()
		if probes, _ := s.after(20 * time.Millisecond); len(probes) > 5 {
			t.Errorf("%d checks run in a burst; want at most 5", len(probes))
		}
		probes, _ := s.after(10*time.Second - 20*time.Millisecond)
		if n := len(probes); n < 90 || n > 99 ||
			slices.ContainsFunc(probes, func(p probed) bool { return p.address == "web-7" }) {
			t.Errorf("%d checks ran; want 90 to 99, without web-7", n)
		}
		assigned = false
		s.scheduler.reassign()
		if probes, _ := s.after(time.Minute); len(probes) > 0 || s.scheduler.Stats().Assigned != 0 {
			t.Errorf("checks of another node ran: %v", probes)
		}
	})
}

func TestChangedInstanceIsCheckedAtOnceIfItsStatusIsVoid(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(register("web-1"))
		s.setStatus("web-1", registry.Healthy)
		s.respond("web-1", probe.Failed, 0)
		_, before := s.after(20 * time.Second) // two of the three failures that it takes

		s.apply(register("web-1", func(i *registry.Instance) { i.Tags = []string{"v2"} }))
		probes, _ := s.after(0)
		_, runs := s.after(10 * time.Second)
		if len(probes) != 0 || len(runs) != 1 || runs[0].Status != registry.Unhealthy ||
			runs[0].Instance.Incarnation == before[0].Instance.Incarnation {
			t.Errorf("after a new tag: %v, then %+v; want no run immediately, then an unhealthy one of the "+
				"new incarnation", probes, runs)
		}

		s.respond("web-1", probe.Passed, 0)
		s.apply(register("web-1", func(i *registry.Instance) { i.Port = 81 }))
		if probes, runs = s.after(0); len(probes) != 1 || runs[0].Status != registry.Healthy {
			t.Errorf("after a new port: %v: %+v; want one healthy run immediately", probes, runs)
		}

		s.respond("web-1", probe.Failed, 0)
		s.apply(register("web-1", func(i *registry.Instance) { i.Port = 81; i.Checks[0].Path = "/other" }))
		probes, runs = s.after(newCheckInterval)
		if len(probes) != 1 || runs[0].Check.Path != "/other" || runs[0].Status != registry.Unhealthy {
			t.Errorf("after a new path: %v: %+v; want one unhealthy run of /other immediately", probes, runs)
		}

		s.respond("web-1", probe.Failed, 2*time.Second)
		s.after(11 * time.Second) // The check is running.
		s.apply(operation.Deregister{Service: "web", ID: "web-1"})
		if probes, runs = s.after(time.Minute); len(probes)+len(runs) > 0 || s.scheduler.Stats() != (Stats{}) {
			t.Errorf("after the deregistration: %v: %+v, %+v; want no checks", probes, runs, s.scheduler.Stats())
		}
	})
}

func TestCheckFollowsTheIdentityOfItsInstance(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		for _, identity := range []string{"", "web", ""} {
			s.apply(register("web-1", func(i *registry.Instance) { i.Identity = identity != "" }))
			if probes, _ := s.after(time.Minute); probes[0].identity != identity {
				t.Errorf("the check expects the identity %q; want %q", probes[0].identity, identity)
			}
		}
	})
}

func TestChecksBeginAgainAfterTheLeaseExpired(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		process := register("web-1", func(i *registry.Instance) {
			i.Lease = &registry.Lease{TTL: registry.Duration(time.Second)}
		})
		s.apply(process)
		s.setStatus("web-1", registry.Healthy)
		s.after(time.Minute)
		lease := operation.LeaseName{Service: "web", ID: "web-1", Index: s.state.Service("web").Get("web-1").LeaseIndex}
		s.apply(operation.ExpireLease{LeaseName: lease})

		s.respond("web-1", probe.Failed, 0)
		s.apply(process)
		if probes, runs := s.after(0); len(probes) != 1 || runs[0].Status != registry.Unhealthy {
			t.Errorf("the next process: %v: %+v; want one unhealthy run immediately", probes, runs)
		}
	})
}

func TestReplacedStateKeepsRunningChecks(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(registerMany(3)...)
		s.after(time.Minute)
		txn := s.state.Txn()
		if _, err := txn.Apply(99, operation.Deregister{Service: "web", ID: "web-1"}); err != nil {
			t.Fatal(err)
		}
		s.scheduler.Replaced(txn.Commit())
		if probes, _ := s.after(0); len(probes) != 0 || s.scheduler.Stats().Assigned != 2 {
			t.Errorf("%v immediately, %+v; want none immediately and 2 assigned", probes, s.scheduler.Stats())
		}
		if probes, _ := s.after(10 * time.Second); len(probes) != 2 {
			t.Errorf("%v; want 2 runs", probes)
		}
	})
}

func TestSlowChecksDoNotDelayOthers(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.stop()
		s.start(s.config, 8)
		s.apply(registerMany(200)...)
		for k := range 100 {
			s.respond("web-"+strconv.Itoa(k), probe.Timeout, 2*time.Second)
		}
		s.after(time.Minute)
		probes, _ := s.after(time.Minute)
		slow, others := 0, 0
		for _, p := range probes {
			if n, _ := strconv.Atoi(strings.TrimPrefix(p.address, "web-")); n < 100 {
				slow++
			} else {
				others++
			}
		}
		if others < 580 || slow < 200 { // The limit allows 240 runs of 2 s.
			t.Errorf("%d runs of slow checks, %d of the others; want at least 200 and 580", slow, others)
		}
	})
}

func TestCheckThatTakesItsWholeIntervalRunsAgainAtOnce(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(register("web-1", func(i *registry.Instance) {
			i.Checks[0].Timeout = registry.Duration(10 * time.Second)
		}))
		s.respond("web-1", probe.Timeout, 10*time.Second+time.Millisecond)
		s.after(30 * time.Second)
		if probes, _ := s.after(time.Minute); len(probes) < 5 {
			t.Errorf("%d runs in a minute; want at least 5", len(probes))
		}
	})
}

func TestRunsThatOutlastTheIntervalDoNotOverlap(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.respond("10.0.0.1", probe.Passed, 4*time.Second)
		s.apply(register("10.0.0.1", func(i *registry.Instance) {
			i.Checks[0].Interval = registry.Duration(time.Second)
			i.Checks[0].Timeout = registry.Duration(5 * time.Second)
		}))
		if _, runs := s.after(42 * time.Second); len(runs) != 10 {
			t.Errorf("got %d runs of 4 s in 42 s, want 10", len(runs))
		}
	})
}
