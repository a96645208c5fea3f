package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
)

const testOutageAfter = 10 * time.Second

// followed is a history that a follower reads in virtual time. The index of an event is its position,
// counted from 1.
type followed struct {
	t         *testing.T
	observers []observer

	mu      sync.Mutex
	cluster string
	events  []api.HistoryEvent
	err     error
	printed []string
}

func newFollowed(t *testing.T) *followed { return &followed{t: t, cluster: "C1"} }

// start runs a follower until the test ends, and returns when it has read the history once.
func (h *followed) start(query apiclient.TransitionQuery) <-chan error {
	f := &follower{
		history:   historyReader{query: query, read: h.read},
		observers: h.observers,
		timeout:   testOutageAfter,
		emit:      h.emit,
	}
	result := make(chan error, 1)
	go func() { result <- f.run(h.t.Context()) }()
	synctest.Wait()
	return result
}

func (h *followed) read(_ context.Context, q apiclient.TransitionQuery) (r historyResponse, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !q.Linearizable {
		h.t.Error("the read is not linearizable, so it would succeed without a quorum")
	}
	r.Cluster = h.cluster
	r.Body.Index = uint64(len(h.events))
	period, _ := time.ParseDuration(q.Since)
	for n, e := range slices.Backward(h.events) {
		isInPeriod := q.Since == "" || e.Ongoing || time.Since(e.Time) <= period
		if uint64(n) >= q.After && isInPeriod {
			r.Body.Events = append(r.Body.Events, e)
		}
	}
	return r, h.err
}

func (h *followed) emit(e api.HistoryEvent) error {
	h.change(func() { h.printed = append(h.printed, followLine(e)[len(time.DateTime)+2:]) })
	return nil
}

func (h *followed) change(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

// add records an event. It lets time pass, so that no event has the same time as a read.
func (h *followed) add(e api.HistoryEvent) {
	time.Sleep(time.Millisecond)
	e.Time = time.Now()
	h.change(func() { h.events = append(h.events, e) })
	time.Sleep(time.Millisecond)
}

func (h *followed) rollBack(message string) {
	h.add(api.HistoryEvent{Kind: api.KindRollback, Message: message})
}

func (h *followed) fail(err error) { h.change(func() { h.err = err }) }

// want waits for the next read, and checks the lines since the previous call, without their times.
func (h *followed) want(lines ...string) {
	h.t.Helper()
	synctest.Sleep(followInterval)
	h.mu.Lock()
	defer h.mu.Unlock()
	if diff := cmp.Diff(lines, h.printed); diff != "" {
		h.t.Errorf("unexpected lines (-want +got):\n%s", diff)
	}
	h.printed = nil
}

func TestFollowPrintsOpenAndNewEventsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.rollBack("earlier")
		h.add(api.HistoryEvent{Kind: api.KindIncident, Message: "failing", Ongoing: true})
		h.start(apiclient.TransitionQuery{})
		h.want("incident  failing")
		h.want()

		h.add(api.HistoryEvent{Kind: api.KindFailover, Message: "from west", Ongoing: true})
		for _, routine := range []api.HistoryKind{api.KindChange, api.KindRelease, api.KindUnhealthy, api.KindCluster} {
			h.add(api.HistoryEvent{Kind: routine})
		}
		h.add(api.HistoryEvent{Kind: api.KindRollback, Message: "two\nlines", By: "anna"})
		h.add(api.HistoryEvent{Kind: api.KindIncident, Message: "failed"})
		h.want("failover  from west", "rollback  two lines [by anna]", "resolved  failed")
		h.want()
	})
}

func TestFollowBeginsAtSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.rollBack("too old")
		time.Sleep(2 * time.Hour)
		h.rollBack("recent")
		h.start(apiclient.TransitionQuery{Since: "1h"})
		h.want("rollback  recent")
		h.want()
	})
}

func TestFollowReportsAnOutageOnceAndMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.rollBack("earlier")
		h.start(apiclient.TransitionQuery{})

		h.fail(fault.ErrNoLeader)
		time.Sleep(testOutageAfter - followInterval)
		h.fail(nil)
		h.want() // That was an election.

		for err, problem := range map[error]string{
			fault.ErrNoLeader:   "the Muster cluster is unavailable: ",
			api.ErrUnauthorized: "cannot follow events until you replace the rejected credentials: ",
		} {
			time.Sleep(time.Second)
			h.fail(err)
			h.rollBack("meanwhile")
			time.Sleep(time.Hour - followInterval)
			h.want("cluster  " + problem + err.Error())
			h.fail(nil)
			h.want("resolved  the Muster cluster is available again after 1h0m0s", "rollback  meanwhile")
			time.Sleep(time.Second)
		}
	})
}

func TestFollowThatStartsDuringAnOutageMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.rollBack("earlier")
		h.fail(fault.ErrNoLeader)
		h.start(apiclient.TransitionQuery{})
		h.rollBack("meanwhile")
		time.Sleep(testOutageAfter - 2*followInterval)
		h.fail(nil)
		h.want("rollback  meanwhile")
	})
}

func TestFollowExitsIfItsFirstReadIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.fail(api.ErrUnauthorized)
		if err := <-h.start(apiclient.TransitionQuery{}); !errors.Is(err, api.ErrUnauthorized) {
			t.Errorf("got %v, want the refusal", err)
		}
	})
}

func TestFollowContinuesInARecoveredCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.rollBack("first")
		h.rollBack("lost")
		h.start(apiclient.TransitionQuery{})
		h.change(func() {
			h.cluster = "C2"
			h.events = h.events[:1]
		})
		h.rollBack("at an old index")
		h.rollBack("at a new index")
		h.want("rollback  at an old index", "rollback  at a new index")
		h.want()
	})
}

func crashOf(id string, n int, exit *api.Exit) api.HistoryEvent {
	change := &api.InstanceChange{ID: id, Exit: exit, NewProcess: exit == nil}
	return api.HistoryEvent{
		Kind:        api.KindCrash,
		Message:     fmt.Sprint(id, " ", n),
		Transitions: []api.Transition{{Service: "shop", Instance: change}},
	}
}

// An event lists only its first ten transitions. If ten instances lose their heartbeats before the first one is
// taken over, none of these is a crash.
func TestFollowReportsACrashAmongTheOmittedTransitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := api.HistoryEvent{Kind: api.KindCrash, Message: "10 instances", OmittedTransitions: 10}
		for n := range 10 {
			change := &api.InstanceChange{ID: fmt.Sprint("app", n), Cause: "lease_expired"}
			e.Transitions = append(e.Transitions, api.Transition{Service: "shop", Instance: change})
		}
		h := newFollowed(t)
		h.add(e)
		h.start(apiclient.TransitionQuery{Since: "1h"})
		h.want("crash  10 instances")
	})
}

func TestFollowThinsOutACrashLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFollowed(t)
		h.start(apiclient.TransitionQuery{})
		for n := 1; n <= 120; n++ {
			h.add(crashOf("sdk", n, nil))
			time.Sleep(3 * time.Second)
		}
		h.want("crash  sdk 1", "crash  sdk 2", "crash  sdk 10", "crash  sdk 100")

		// Another instance has its own count, and the history has replaced the records in between.
		for _, n := range []int{3, 6, 12, 15} {
			h.add(crashOf("run", n, &api.Exit{Count: n}))
			time.Sleep(3 * time.Second)
		}
		h.want("crash  run 3", "crash  run 12")
		h.add(crashOf("run", 16, &api.Exit{Signal: "SIGKILL", Count: 1}))
		h.want("crash  run 16")

		time.Sleep(crashLoopGap)
		h.add(crashOf("sdk", 121, nil))
		h.want("crash  sdk 121")
	})
}
