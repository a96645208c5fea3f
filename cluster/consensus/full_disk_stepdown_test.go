package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// fakeVoters is a cluster of the voters n1, n2 and n3, as n1 sees it. A transfer of the leadership takes no time.
type fakeVoters struct {
	mu           sync.Mutex
	leader       string
	unableToLead map[string]bool
	down         map[string]bool
	transfers    []string // the new leaders, in order
	err          error    // of each transfer
}

func (p *fakeVoters) IsLeader() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leader == "n1"
}

func (p *fakeVoters) eligibleVoters(context.Context) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc([]string{"n2", "n3"}, func(id string) bool { return p.down[id] || p.unableToLead[id] })
}

func (p *fakeVoters) transferToVoter(_ context.Context, id, _ string) error {
	p.mu.Lock()
	p.transfers = append(p.transfers, id)
	err := p.err
	p.mu.Unlock()
	if err == nil {
		p.elect(id)
	}
	return err
}

func (p *fakeVoters) elect(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leader = id
}

func (p *fakeVoters) set(change func()) {
	p.mu.Lock()
	change()
	p.mu.Unlock()
	synctest.Wait()
}

func (p *fakeVoters) checkCanLead() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.unableToLead["n1"] {
		return fmt.Errorf("%w: no space", fault.ErrDiskFull)
	}
	return nil
}

func (p *fakeVoters) transferred() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.transfers)
}

// runStepDownMonitor runs the [stepDownMonitor] of n1, the leader, while f changes the cluster.
func runStepDownMonitor(t *testing.T, f func(p *fakeVoters, r *stepDownMonitor)) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeVoters{leader: "n1", unableToLead: map[string]bool{}, down: map[string]bool{}}
		r := &stepDownMonitor{
			cluster: p, checkCanLead: p.checkCanLead, log: slog.New(slog.DiscardHandler),
			refused: make(chan struct{}, 1),
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.run(ctx) })
		f(p, r)
		cancel()
		running.Wait()
	})
}

func TestLeaderThatCanLeadKeepsLeadership(t *testing.T) {
	runStepDownMonitor(t, func(p *fakeVoters, r *stepDownMonitor) {
		time.Sleep(time.Hour)
		if got := p.transferred(); len(got) > 0 || r.refusal() != nil {
			t.Errorf("transferred to %v, writes fail with %v, want neither", got, r.refusal())
		}
	})
}

func TestLeaderStepsDownForAVoterThatCanLead(t *testing.T) {
	runStepDownMonitor(t, func(p *fakeVoters, r *stepDownMonitor) {
		p.set(func() { p.unableToLead["n1"], p.unableToLead["n2"] = true, true })
		if err := r.refusal(); !errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("a write during the transfer fails with %v, and does not wait for the next leader", err)
		}
		synctest.Wait()
		if got := p.transferred(); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("transferred to %v, want n3", got)
		}
	})
}

func TestWritesAreRejectedWhileNoVoterCanLead(t *testing.T) {
	runStepDownMonitor(t, func(p *fakeVoters, r *stepDownMonitor) {
		p.set(func() { p.unableToLead["n1"], p.unableToLead["n2"], p.down["n3"] = true, true, true })
		synctest.Sleep(time.Minute)
		if err := r.refusal(); !errors.Is(err, fault.ErrDiskFull) || len(p.transferred()) > 0 {
			t.Errorf("writes fail with %v, transferred to %v, want ErrDiskFull and no transfer", err, p.transferred())
		}
		p.set(func() { p.unableToLead["n1"] = false })
		if err := r.refusal(); err != nil {
			t.Errorf("after the node can lead again: %v", err)
		}
		p.set(func() { p.unableToLead["n1"], p.down["n3"] = true, false })
		synctest.Sleep(2 * maxStepDownPause)
		if got := p.transferred(); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("transferred to %v, want n3", got)
		}
	})
}

func TestStepDownBacksOff(t *testing.T) {
	runStepDownMonitor(t, func(p *fakeVoters, _ *stepDownMonitor) {
		p.set(func() { p.unableToLead["n1"] = true })
		for range 600 { // ten minutes with an election per second
			synctest.Sleep(time.Second)
			p.elect("n1")
		}
		if n := len(p.transferred()); n < 10 || n > 30 {
			t.Errorf("%d transfers in ten minutes, want 10 to 30", n)
		}
	})
}

func TestFailedTransferIsRetried(t *testing.T) {
	runStepDownMonitor(t, func(p *fakeVoters, r *stepDownMonitor) {
		p.set(func() { p.unableToLead["n1"], p.err = true, errors.New("too far behind") })
		synctest.Sleep(canLeadInterval)
		if err := r.refusal(); !errors.Is(err, fault.ErrDiskFull) {
			t.Errorf("writes fail with %v, want ErrDiskFull", err)
		}
		p.set(func() { p.err = nil })
		synctest.Sleep(2 * minStepDownPause)
		if p.IsLeader() {
			t.Error("n1 is still the leader")
		}
	})
}

func TestOnlyVotersThatRespondAndCanLeadAreEligible(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(4, func(c *testConfig) {
			if c.Name == "n2" {
				c.CheckCanLead = func() error { return fault.ErrDiskFull }
			}
		})
		time.Sleep(5 * time.Second) // n2 may have been the first leader.
		c.addReplica("replica")
		c.nodes[2].stop()
		if got := c.nodes[0].eligibleVoters(t.Context()); !slices.Equal(got, []string{c.nodes[3].RaftID()}) {
			t.Errorf("the eligible voters are %v, want only n4", got)
		}
	})
}
