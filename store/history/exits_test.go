package history

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// supervisor records the life of the instance "p1". Each change takes a second.
type supervisor struct {
	*recorder
	now      time.Time
	instance *registry.Instance
}

func newSupervisor() *supervisor { return &supervisor{recorder: newRecorder(), now: time.Unix(0, 0)} }

func (s *supervisor) tick() Origin {
	s.now = s.now.Add(time.Second)
	return s.origin(s.now)
}

func (s *supervisor) change(op operation.Operation, next *registry.Instance) {
	s.history = s.index.Record(s.history, s.tick(), operation.Change{Old: s.instance, New: next, Op: op})
	s.instance = next
}

func (s *supervisor) register(version string) {
	metadata := map[string]string{"version": version}
	next := &registry.Instance{Service: "orders", ID: "p1", Metadata: metadata, ModifyIndex: s.history.Next() + 1}
	s.change(operation.Register{}, next)
}

func (s *supervisor) start(version string) {
	s.register(version)
	healthy := *s.instance
	healthy.Status = registry.Healthy
	s.change(operation.UpdateCheck{Report: registry.Report{Status: registry.Healthy}}, &healthy)
}

func (s *supervisor) exit(status int) {
	s.change(operation.Deregister{Exit: &registry.Exit{Status: status}}, nil)
}

func (s *supervisor) failStart(id, version string, status int) {
	start := FailedStart{Service: "orders", ID: id, Version: version, Exit: registry.Exit{Status: status}}
	s.history = s.index.RecordFailedStart(s.history, s.tick(), start, s.instance)
}

func (s *supervisor) want(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, r := range slices.Backward(s.index.OfInstance(s.history, "orders", "p1", math.MaxUint64)) {
		line := r.Version + " " + r.Cause.Code.String()
		if r.Cause.NewVersion {
			line += " (new)"
		}
		if e := r.Cause.Exit; e != nil {
			line += fmt.Sprintf(" with %d, %d times from %ds to %ds", e.Status, e.Count, e.First/1e9, r.Time/1e9)
		}
		got = append(got, line)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	s.wantConsistent(t, s.history.Len())
}

func TestCrashLoopIsOneRecord(t *testing.T) {
	for name, test := range map[string]struct {
		run  func(s *supervisor)
		want []string
	}{
		"before the registration": {
			func(s *supervisor) { s.failStart("p1", "2", 3) },
			[]string{"2 start_failed with 3, 1000 times from 4s to 1003s"},
		},
		"before the first check": {
			func(s *supervisor) { s.register("2"); s.exit(3) },
			[]string{"2 registered (new)", "2 start_failed with 3, 1000 times from 5s to 2003s"},
		},
		"after the first check": {
			func(s *supervisor) { s.start("2"); s.exit(3) },
			[]string{"2 registered (new)", "2 check_passed", "2 exited with 3, 1000 times from 6s to 3003s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSupervisor()
			s.start("1")
			s.change(operation.Deregister{}, nil)
			for range 1000 {
				test.run(s)
			}
			s.want(t, append([]string{"1 registered", "1 check_passed", "1 deregistered"}, test.want...)...)
			if since := s.of("").CompleteSince; !since.IsZero() {
				t.Errorf("the history is complete only since %s", since)
			}

			during := Query{Since: time.Unix(500, 0), Until: time.Unix(501, 0), UpTo: math.MaxUint64, Limit: 10}
			if got := s.index.Select(s.history, during).Records; len(got) != 1 {
				t.Errorf("a period within the loop has %d records, want that of the loop", len(got))
			}
		})
	}
}

// The first exit often has the cause, and the following ones only its consequence.
func TestExitsThatDifferKeepTheirRecords(t *testing.T) {
	s := newSupervisor()
	s.start("1")
	s.exit(1)
	s.start("1")
	s.exit(2)
	s.register("1")
	s.exit(2)
	s.register("2")
	s.exit(2)
	s.now = s.now.Add(maxCrashLoopGap)
	s.register("2")
	s.exit(2)
	s.want(t,
		"1 registered", "1 check_passed", "1 exited with 1, 1 times from 3s to 3s",
		"1 registered", "1 check_passed", "1 exited with 2, 1 times from 6s to 6s",
		"1 registered", "1 start_failed with 2, 1 times from 8s to 8s",
		"2 registered (new)", "2 start_failed with 2, 1 times from 10s to 10s",
		"2 registered", "2 start_failed with 2, 1 times from 372s to 372s")
}

func TestCrashLoopKeepsWhatAnOperatorDid(t *testing.T) {
	s := newSupervisor()
	s.start("1")
	s.exit(1)
	s.start("1")
	inMaintenance := *s.instance
	inMaintenance.Maintenance.Enabled = true
	s.change(operation.SetMaintenance{}, &inMaintenance)
	s.exit(1)
	s.want(t,
		"1 registered", "1 check_passed", "1 exited with 1, 1 times from 3s to 3s",
		"1 registered", "1 check_passed", "1 maintenance", "1 exited with 1, 1 times from 7s to 7s")
}

func TestFailedStartsKeepTheRecordsOfARunningInstance(t *testing.T) {
	s := newSupervisor()
	s.start("1")
	s.failStart("p1", "1", 1)
	s.failStart("p1", "1", 1)
	s.want(t, "1 registered", "1 check_passed", "1 start_failed with 1, 2 times from 3s to 4s")
	if last := s.history.Newest().(*Transition); last.From != ConditionHealthy || last.To != ConditionHealthy {
		t.Errorf("the instance went from %s to %s, want that it stays healthy", last.From, last.To)
	}
}

func TestSecondAttemptAtADeployIsAnotherLoop(t *testing.T) {
	s := newSupervisor()
	for range 2 {
		s.failStart("p1", "2", 1)
		s.failStart("p1", "2", 1)
		s.register("1")
		s.change(operation.Deregister{}, nil)
	}
	s.want(t,
		"2 start_failed with 1, 2 times from 1s to 2s", "1 registered", "1 deregistered",
		"2 start_failed with 1, 2 times from 5s to 6s", "1 registered", "1 deregistered")
}

func TestFailedStartsThatFormNoLoopPushNothingElseOut(t *testing.T) {
	s := newSupervisor()
	s.start("1")
	for n := range 20_000 {
		s.failStart(fmt.Sprint("random-", n), "2", 1)
	}
	s.want(t, "1 registered", "1 check_passed")

	for n := range 100 {
		s.failStart("p1", "2", n)
	}
	if got := len(s.index.OfInstance(s.history, "orders", "p1", math.MaxUint64)); got != 2+maxFailedStartsPerInstance {
		t.Errorf("p1 has %d records, want its start and %d failures", got, maxFailedStartsPerInstance)
	}
}

func TestOnlyTheFirstRegistrationOfAVersionIsARelease(t *testing.T) {
	s := newSupervisor()
	s.register("1") // There is nothing to replace.
	s.register("2")
	s.change(operation.Deregister{}, nil)
	s.register("2")
	s.change(operation.Deregister{}, nil)
	s.failStart("other", "3", 1)
	s.register("3")
	s.want(t,
		"1 registered", "2 registered (new)", "2 deregistered", "2 registered", "2 deregistered", "3 registered (new)")
}
