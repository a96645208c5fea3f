package consensus

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// fakeLeaderSource is a cluster whose leader the test sets.
type fakeLeaderSource struct {
	mu      sync.Mutex
	leader  string
	changed chan struct{}
}

func newFakeLeaderSource(leader string) *fakeLeaderSource {
	return &fakeLeaderSource{leader: leader, changed: make(chan struct{})}
}

func noError() error { return nil }

func (e *fakeLeaderSource) route() (route, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return route{leader: e.leader}, e.changed
}

func (e *fakeLeaderSource) elect(leader string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.leader = leader
	close(e.changed)
	e.changed = make(chan struct{})
}

var errLost = fault.Unknown(fault.ErrNoLeader)

func TestLeaderCall(t *testing.T) {
	t.Parallel()
	// The leader changes from "old" to "new" after 1 s. Each node responds with its error, or does not respond.
	noResponse := errors.New("no response")
	retries := int(time.Second/leaderRetryInterval) + 2
	for _, c := range []struct {
		name       string
		old, new   error
		idempotent bool
		want       error
		unknown    bool
		tries      int
		took       time.Duration
	}{
		{name: "the first leader responds", tries: 1},
		{name: "the handler's error is returned", old: fault.ErrConflict, want: fault.ErrConflict, tries: 1},
		{name: "nothing was done", old: fault.ErrNotLeader, tries: retries, took: time.Second},
		{name: "lost", old: errLost, want: fault.ErrNoLeader, unknown: true, tries: 1},
		{name: "lost and idempotent", old: errLost, idempotent: true, tries: retries, took: time.Second},
		{
			name: "paused", old: noResponse, want: fault.ErrNoLeader, unknown: true, tries: 1,
			took: time.Second + lateResponseWait,
		},
		{
			name: "paused and idempotent", old: noResponse, idempotent: true, tries: 2,
			took: time.Second + lateResponseWait,
		},
		{
			name: "a later refusal says nothing of the first try", old: noResponse, new: fault.ErrOverloaded,
			idempotent: true,
			want:       fault.ErrOverloaded, unknown: true, tries: 2, took: time.Second + lateResponseWait,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := newFakeLeaderSource("old")
				time.AfterFunc(time.Second, func() {
					cluster.elect("")
					cluster.elect("new")
				})
				tries := 0
				call := leaderCall{route: cluster.route, writeError: noError, idempotent: c.idempotent}
				call.try = func(ctx context.Context, to route) error {
					tries++
					if to.leader == "new" {
						return c.new
					}
					if !errors.Is(c.old, noResponse) {
						return c.old
					}
					return untilSuccessor(ctx, cluster.route, lateWait, to.leader, func(ctx context.Context) error {
						<-ctx.Done()
						return errLost
					})
				}
				start := time.Now()
				err := call.run(t.Context())
				if !errors.Is(err, c.want) || fault.IsUnknown(err) != c.unknown {
					t.Errorf("error %v, want %v, unknown: %t", err, c.want, c.unknown)
				}
				if took := time.Since(start); took != c.took || tries > c.tries {
					t.Errorf("%d tries in %s, want %d in %s", tries, took, c.tries, c.took)
				}
			})
		})
	}
}

func TestLeaderCallWaitsForAnElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeLeaderSource("")
		call := leaderCall{
			route: cluster.route, writeError: noError, try: func(context.Context, route) error { return nil },
		}
		start := time.Now()
		err := call.run(t.Context())
		if !errors.Is(err, fault.ErrNoLeader) || fault.IsUnknown(err) || time.Since(start) != leaderWait {
			t.Errorf("without a leader: error %v after %s, want ErrNoLeader with a known outcome after %s",
				err, time.Since(start), leaderWait)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := call.run(ctx); !errors.Is(err, fault.ErrTimeout) || fault.IsUnknown(err) {
			t.Errorf("the caller gave up: error %v, want ErrTimeout with a known outcome", err)
		}
		time.AfterFunc(time.Second, func() { cluster.elect("self") })
		start = time.Now()
		if err := call.run(t.Context()); err != nil || time.Since(start) != time.Second {
			t.Errorf("this node was elected: error %v after %s, want nil after 1s", err, time.Since(start))
		}
	})
}

// The previous leader is known again after a moment without a leader. Its response is not lost.
func TestLeaderCallWaitsForItsResponseUntilAnotherNodeLeads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeLeaderSource("leader")
		err := untilSuccessor(t.Context(), cluster.route, lateWait, "leader", func(ctx context.Context) error {
			cluster.elect("")
			time.Sleep(10 * lateResponseWait)
			cluster.elect("leader")
			time.Sleep(10 * lateResponseWait)
			return ctx.Err()
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func lateWait(string) time.Duration { return lateResponseWait }
