package timeline

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

var midnight = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// script writes a real history. Each change takes a second. The instance "p2" belongs to the service "p", and runs
// at 127.0.0.2.
type script struct {
	index     history.Index
	history   history.History
	now       time.Time
	instances map[string]*registry.Instance
	policy    *registry.Policy
}

func newScript() *script {
	s := &script{now: midnight, instances: map[string]*registry.Instance{}}
	s.index.Reset(s.history)
	return s
}

func (s *script) wait(d time.Duration) { s.now = s.now.Add(d) }

func (s *script) origin() history.Origin {
	defer s.wait(time.Second)
	return history.Origin{Index: s.history.Next() + 1, ProposedAt: s.now}
}

func (s *script) change(id string, op operation.Operation, next *registry.Instance) {
	origin := s.origin()
	if next != nil {
		next.ModifyIndex = origin.Index
	}
	change := operation.Change{Old: s.instances[id], New: next, Op: op}
	s.instances[id] = next
	s.history = s.index.Record(s.history, origin, change)
	s.history = s.index.RecordFailovers(s.history, origin, slices.Values([]operation.Change{change}), s.healthyCopies)
}

func (s *script) healthyCopies(service string) (count int) {
	for _, i := range s.instances {
		if sitecopy.Serves(i) && i.Service == service {
			count++
		}
	}
	return count
}

func (s *script) setStatus(id string, op operation.Operation, status registry.Status) {
	next := *s.instances[id]
	next.Status = status
	s.change(id, op, &next)
}

func (s *script) register(version, id string) {
	s.change(id, operation.Register{}, &registry.Instance{
		Service: id[:1], ID: id, Address: "127.0.0." + id[1:], Status: registry.Unknown,
		Metadata: map[string]string{"version": version}, RegistrationID: s.now.String(),
	})
}

func (s *script) start(version string, ids ...string) {
	for _, id := range ids {
		s.register(version, id)
	}
	for _, id := range ids {
		s.check(id, registry.Healthy)
	}
}

func (s *script) check(id string, status registry.Status) {
	op := operation.UpdateCheck{Check: "http", Report: registry.Report{Status: status}}
	s.setStatus(id, op, status)
}

func (s *script) stop(id string) { s.change(id, operation.Deregister{}, nil) }

func (s *script) crash(id string) {
	s.change(id, operation.Deregister{Exit: &registry.Exit{Signal: "SIGKILL"}}, nil)
}

func (s *script) expire(id string) {
	s.setStatus(id, operation.ExpireLease{Cause: operation.Cause{Period: 15e9}}, registry.Unhealthy)
}

func (s *script) failStart(version, id string, status int) {
	start := history.FailedStart{Service: id[:1], ID: id, Version: version, Exit: registry.Exit{Status: status}}
	s.history = s.index.RecordFailedStart(s.history, s.origin(), start, s.instances[id])
}

func (s *script) rollout(version string, state registry.RolloutState) {
	r := registry.Rollout{Version: version, State: state}
	if state != "" {
		r.Reason.Code = "the reason"
	}
	s.history = s.index.RecordRollout(s.history, s.origin(), "p", r)
}

func (s *script) setPolicy(next registry.Policy) {
	next.Service = "p"
	s.history = s.index.RecordPolicy(s.history, s.origin(), s.policy, &next)
	s.policy = &next
}

// incident records an incident that begins now. It stays open if the duration is 0.
func (s *script) incident(d time.Duration) {
	i := history.Incident{Service: "p", Calls: 500, FailedCalls: 120, Instances: []string{"p1"}}
	i.Begin = s.now.UnixNano()
	i.End = s.now.Add(d).UnixNano()
	s.history = s.index.RecordIncident(s.history, s.origin(), i)
	if d > 0 {
		s.wait(d + time.Minute)
		i.Ended = true
		s.history = s.index.RecordIncident(s.history, s.origin(), i)
	}
}

func (s *script) tell(since, until time.Time, limit int) api.HistoryEventList {
	records := s.index.Select(s.history, history.Query{UpTo: math.MaxUint64, Limit: math.MaxInt}).Records
	slices.Reverse(records)
	return Events(records, Period{Since: since, Until: until}, limit)
}

// wantTimeline runs a script at midnight, an hour after version 1 has started as p1, p2, p3, q1 and r1. The timeline
// has a line with the minute, the second, the kind and the text of each event, and then the summary.
func wantTimeline(t *testing.T, want string, run func(s *script)) {
	t.Helper()
	s := newScript()
	s.wait(-time.Hour)
	s.start("1", "p1", "p2", "p3", "q1", "r1")
	s.now = midnight
	run(s)

	list := s.tell(midnight, time.Time{}, 100)
	var got []string
	for _, e := range slices.Backward(list.Events) {
		got = append(got, fmt.Sprintf("%s %s | %s", e.Time.Format("04:05"), e.Kind, e.Message))
	}
	if list.Summary != "" {
		got = append(got, list.Summary)
	}
	if diff := cmp.Diff(strings.Split(strings.TrimSpace(want), "\n\t\t"), got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestTwoReleasesAreNotAddedUp(t *testing.T) {
	wantTimeline(t, `
		00:00 release | p 2 began its rollout
		00:01 change | p 2 started on 2 machines
		00:05 rollback | p 2 rolled back: the reason
		00:06 change | p 2: 2 instances stopped
		00:08 release | p 3 began its rollout
		00:09 change | p 3: p4 started
		00:11 release | p 3 promoted: the reason
		00:12 change | p 3 started on 2 machines
		00:16 change | p 1: p1 stopped
		00:17 release | p 2 can be rolled out again: an operator requested a retry
		00:18 release | p 2 accepted without a baseline comparison: the reason
		2 releases and 1 rollback`,
		func(s *script) {
			s.rollout("2", registry.RolloutRunning)
			s.start("2", "p4", "p5")
			s.rollout("2", registry.RolloutRolledBack)
			s.stop("p4")
			s.stop("p5")
			s.rollout("3", registry.RolloutRunning)
			s.start("3", "p4")
			s.rollout("3", registry.RolloutPromoted)
			s.start("3", "p5", "p6")
			s.stop("p1")
			s.rollout("2", "")
			s.rollout("2", registry.RolloutSkipped)
		})
}

func TestReleasesWithoutARollout(t *testing.T) {
	wantTimeline(t, `
		00:00 change | p 1: 3 instances stopped
		00:01 release | p 2 started on 3 machines
		00:09 release | q 2: q1 changed the version from 1 to 2
		00:11 change | r 1: r1 stopped
		00:12 release | r 2: r1 started
		00:14 change | r 2: r1 stopped
		00:15 change | r 1: r1 started
		3 releases`,
		func(s *script) {
			for _, id := range []string{"p1", "p2", "p3"} {
				s.stop(id)
				s.start("2", id)
			}
			s.start("2", "q1")
			s.stop("r1")
			s.start("2", "r1")
			s.stop("r1")
			s.start("1", "r1")
		})
}

func TestUpgradeBeforeItsRolloutIsOneRelease(t *testing.T) {
	wantTimeline(t, `
		00:00 release | p 2: p1 changed the version from 1 to 2
		00:02 release | p 2 began its rollout
		1 release`,
		func(s *script) {
			s.start("2", "p1")
			s.rollout("2", registry.RolloutRunning)
		})
}

func TestPeriodInventsNoRelease(t *testing.T) {
	wantTimeline(t, `
		00:00 release | p 2 began its rollout
		00:01 change | p 2: p4 started
		00:03 rollback | p 2 rolled back: the reason
		00:04 change | p 2: p4 stopped
		00:05 change | p 1: p5 started
		1 release and 1 rollback`,
		func(s *script) {
			s.rollout("2", registry.RolloutRunning)
			s.start("2", "p4")
			s.rollout("2", registry.RolloutRolledBack)
			s.stop("p4")
			s.start("1", "p5")
		})
}

func TestRollingRestartIsOneEvent(t *testing.T) {
	wantTimeline(t, `00:00 change | p 1: 3 instances restarted`, func(s *script) {
		for _, id := range []string{"p1", "p2", "p3"} {
			s.stop(id)
			s.start("1", id)
		}
	})
}

func TestCrashes(t *testing.T) {
	wantTimeline(t, `
		00:00 crash | p 1: p1 crashed with SIGKILL, and recovered after 2 seconds
		10:03 crash | p 1: p2 crashed with SIGKILL, 21 times in 4 minutes
		14:24 unhealthy | q 1: q1 stopped sending heartbeats
		14:25 unhealthy | r 1: r1 stopped sending heartbeats, and recovered after 1 second
		24:27 crash | q 1: q1 restarted without deregistering
		24:29 crash | p 1: p3 restarted without deregistering
		24 crashes and 2 health failures`,
		func(s *script) {
			s.crash("p1")
			s.start("1", "p1")
			s.wait(10 * time.Minute)
			for range 20 {
				s.crash("p2")
				s.start("1", "p2")
				s.wait(10 * time.Second)
			}
			s.crash("p2")
			s.expire("q1")
			s.expire("r1")
			s.setStatus("r1", operation.ReviveLease{}, registry.Healthy)
			s.wait(10 * time.Minute)
			s.start("1", "q1")
			s.start("1", "p3")
		})
}

func TestVersionThatCrashesAtStartupIsOneEvent(t *testing.T) {
	wantTimeline(t, `
		00:00 change | p 1: 2 instances stopped
		00:02 crash | p 2: 2 instances crashed at startup with status 3, 120 times in 31 minutes
		31:02 change | p 1: p1 started
		31:04 crash | q 1: q1 crashed at startup with status 1
		31:05 change | r 1: r2 exited at startup with status 0
		121 crashes`,
		func(s *script) {
			s.stop("p1")
			s.stop("p2")
			for range 60 {
				s.failStart("2", "p1", 3)
				s.failStart("2", "p2", 3)
				s.wait(29 * time.Second)
			}
			s.start("1", "p1")
			s.failStart("1", "q1", 1) // Its port is in use, and q1 keeps running.
			s.failStart("1", "r2", 0)
		})
}

// Gunicorn opens its port before it imports the application.
func TestCrashLoopThatIsSometimesRegisteredIsOneEvent(t *testing.T) {
	s := newScript()
	for range 10 {
		s.failStart("2", "p1", 3)
		s.start("2", "p1")
		s.change("p1", operation.Deregister{Exit: &registry.Exit{Status: 3}}, nil)
		s.failStart("2", "p1", 3)
	}
	var got []string
	for _, e := range s.tell(midnight, time.Time{}, 10).Events {
		if e.Kind == api.KindCrash {
			got = append(got, e.Message)
		}
	}
	if want := "p 2: p1 crashed with status 3, 30 times in 49 seconds"; !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeriodWithinACrashLoopHasIt(t *testing.T) {
	s := newScript()
	for range 60 {
		s.start("1", "p1")
		s.crash("p1")
		s.wait(5 * time.Minute) // the longest backoff of Kubernetes
	}
	since := midnight.Add(2 * time.Hour)
	got := s.tell(since, since.Add(time.Minute), 10).Events
	if len(got) != 1 || got[0].Message != "p 1: p1 crashed with SIGKILL, 60 times in 5 hours" {
		t.Errorf("got %+v, want the loop", got)
	}
}

func TestCrashThatACheckNoticesFirst(t *testing.T) {
	wantTimeline(t, `
		00:00 crash | p 1: p1 failed a health check (http), and recovered after 2 seconds
		00:03 unhealthy | q 1: q1 failed a health check (http), and stopped sending heartbeats
		00:05 unhealthy | p 1: p2 failed a health check (tcp), and recovered after 2 seconds
		1 crash and 2 health failures`,
		func(s *script) {
			s.check("p1", registry.Unhealthy)
			s.start("1", "p1")
			s.check("q1", registry.Unhealthy)
			s.expire("q1")
			paused := operation.UpdateCheck{Check: "tcp", Report: registry.Report{Status: registry.Unhealthy}}
			s.setStatus("p2", paused, registry.Unhealthy)
			s.expire("p2")
			s.check("p2", registry.Healthy)
		})
}

// A liveness probe of Kubernetes does this to a version whose health check is broken.
func TestRestartsOfAnUnhealthyInstanceAreOneEvent(t *testing.T) {
	wantTimeline(t, `
		00:00 change | p 1: p4 started
		00:01 unhealthy | p 1: p4 failed a health check, 10 times in 27 seconds (http), and stopped
		10 health failures`,
		func(s *script) {
			for range 10 {
				s.register("1", "p4")
				s.check("p4", registry.Unhealthy)
				s.stop("p4")
			}
		})
}

func TestFailedMachineIsOneEvent(t *testing.T) {
	wantTimeline(t, `
		00:00 unhealthy | 3 instances at 127.0.0.1 became unhealthy: p, q and r (http); 1 came back
		3 health failures`,
		func(s *script) {
			for _, id := range []string{"p1", "q1", "r1"} {
				s.check(id, registry.Unhealthy)
			}
			s.check("q1", registry.Healthy)
		})
}

func TestPoliciesAndNodes(t *testing.T) {
	wantTimeline(t, `
		00:00 change | p: the timeout was set to 5s; the traffic share for version 2 was set to 0%
		00:01 change | p: the timeout changed from 5s to 1s; the traffic share for version 2 was removed
		00:02 change | p: access enforcement was enabled; the timeout was removed; shop was added to the allowed callers
		00:03 cluster | Muster 0.1 started on n1 after a crash`,
		func(s *script) {
			s.setPolicy(registry.Policy{Split: registry.Split{"2": 0}, Timeout: registry.Duration(5 * time.Second)})
			s.setPolicy(registry.Policy{Timeout: registry.Duration(time.Second)})
			s.setPolicy(registry.Policy{Access: &registry.Access{Allow: []string{"shop"}, Enforce: true}})
			start := history.NodeStart{Node: "n1", Version: "0.1", At: 1, AfterCrash: true}
			s.history = s.index.RecordNodeStart(s.history, s.origin(), start)
		})
}

func TestEveryReasonOfARolloutHasAMessage(t *testing.T) {
	for _, code := range registry.RolloutReasonCodes() {
		if RolloutReason(registry.RolloutReason{Code: code}) == string(code) {
			t.Errorf("%s has no message", code)
		}
	}
}

func TestClientName(t *testing.T) {
	const sdk = "muster (anna@laptop)"
	for want, client := range map[string]*codec.Client{
		"":              nil,
		"token ci":      {Name: "ci", TokenID: "5d41402abc4b2a76", UserAgent: sdk},
		"operator anna": {Name: "anna", UserAgent: sdk},
		"operator":      {Name: "operator"},
		"anna@laptop":   {Address: "127.0.0.1", UserAgent: sdk},
		"127.0.0.1":     {Address: "127.0.0.1", UserAgent: "Mozilla/5.0 (X11)"},
	} {
		if got := clientName(client); got != want {
			t.Errorf("%+v is called %q, want %q", client, got, want)
		}
	}
}

func TestSlowFlappingIsOneIncident(t *testing.T) {
	wantTimeline(t, `
		00:00 incident | p: 24% of calls failed intermittently for 5 minutes (360 failures in 3 bursts), `+
		`initially on p1
		16:06 incident | p: 24% of calls started failing, mostly on p1 (ongoing)
		2 incidents`,
		func(s *script) {
			for range 3 {
				s.incident(time.Minute)
			}
			s.wait(10 * time.Minute)
			s.incident(0)
		})
}

func TestPeriodHasTheIncidentsThatOverlapIt(t *testing.T) {
	s := newScript()
	s.incident(3 * time.Hour)
	s.wait(3 * time.Hour)
	s.incident(0)
	for hour, want := range map[time.Duration]int{-2: 0, 1: 1, 4: 0, 100: 1} {
		since := midnight.Add(hour * time.Hour)
		if got := s.tell(since, since.Add(time.Hour), 100).Events; len(got) != want {
			t.Errorf("hour %d has %v, want %d incidents", hour, got, want)
		}
	}
}

func TestRoutineChangesHideNoIncident(t *testing.T) {
	s := newScript()
	s.incident(time.Minute)
	for n := range 10 {
		s.start("1", fmt.Sprint("q", n))
		s.wait(time.Hour)
	}
	list := s.tell(midnight, time.Time{}, 3)
	if len(list.Events) != 4 || list.Events[3].Kind != api.KindIncident || !list.Truncated {
		t.Errorf("got %+v, want 3 starts, the incident, and more", list)
	}
}

func TestGroupsHaveEachTransitionOnceAndInOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newScript()
		register := func(id string) { s.register(rapid.SampledFrom([]string{"1", "2"}).Draw(t, "version"), id) }
		changes := []func(id string){
			register, s.stop, s.crash, s.expire,
			func(id string) { s.check(id, registry.Healthy) },
			func(id string) { s.check(id, registry.Unhealthy) },
			func(string) { s.wait(time.Minute) },
		}
		for range 60 {
			id := rapid.SampledFrom([]string{"p1", "p2", "p3", "q1"}).Draw(t, "id")
			if s.instances[id] == nil {
				register(id)
			} else {
				rapid.SampledFrom(changes).Draw(t, "change")(id)
			}
		}

		var records []history.Record
		for _, r := range s.history.Since(0) {
			records = append(records, r)
		}
		all := newGrouper(records)
		want, got := map[string][]uint64{}, map[string][]uint64{}
		for _, r := range records {
			transition := r.(*history.Transition)
			all.add(transition)
			want[transition.ID] = append(want[transition.ID], transition.Index)
		}
		for _, g := range all.groups {
			for _, transition := range g.all {
				got[transition.ID] = append(got[transition.ID], transition.Index)
				if subject := transition.Service + " " + transition.Version; !strings.HasPrefix(g.message(), subject) {
					t.Fatalf("%q has a transition of %s", g.message(), subject)
				}
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("the indexes by instance (-history +groups):\n%s", diff)
		}
	})
}

// BenchmarkTell tells a full history in which no two instances belong together.
func BenchmarkTell(b *testing.B) {
	s := newScript()
	for n := range 10_000 {
		id := fmt.Sprint("p", n)
		s.start(id, id)
		s.stop(id)
	}
	b.ReportAllocs()
	for b.Loop() {
		s.tell(midnight, time.Time{}, 300)
	}
	b.ReportMetric(float64(s.history.Len()), "transitions")
}
