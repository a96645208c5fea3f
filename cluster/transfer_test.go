package cluster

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

	"github.com/musterhq/muster/internal/fault"
)

func TestTransferDoesNotWaitForEntriesThatRaftHasNotAccepted(t *testing.T) {
	t.Parallel()
	withStalledDisk(t, func(t *testing.T, m *Member) {
		const entries = 5
		answers := make(chan error, entries)
		for range entries {
			go func() {
				_, err := m.appendEntry(t.Context(), []byte("x"))
				answers <- err
			}()
		}
		synctest.Wait()
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), drainTimeout)
		defer cancel()
		m.gate.close(ctx)
		if took := time.Since(began); took > enqueueAttempt {
			t.Errorf("the transfer waited for %v", took)
		}
		m.gate.open()
		for range entries {
			if err := <-answers; !errors.Is(err, ErrNotLeader) || fault.IsUnknown(err) {
				t.Errorf("an entry failed with %v", err)
			}
		}
	})
}

func TestTransferWaitsForAnotherTransferUntilItsContextEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &Member{transferring: make(chan struct{}, 1)}
		m.transferring <- struct{}{} // another transfer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if _, err := m.transferLeadership(ctx, nil, ""); !errors.Is(err, fault.ErrTimeout) || time.Since(began) != time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if !m.gate.enter() {
			t.Error("the gate is closed")
		}
	})
}

func TestTransferGateWaitsForEntriesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g transferGate
		if !g.enter() {
			t.Fatal("the gate is closed at the start")
		}
		go func() {
			time.Sleep(time.Second)
			if g.enter() {
				t.Error("an entry entered the closed gate")
			}
			g.leave()
		}()
		began := time.Now()
		g.close(t.Context())
		if waited := time.Since(began); waited != time.Second {
			t.Errorf("it waited %s for the entry inside", waited)
		}
		g.open()
		if !g.enter() {
			t.Error("the gate is still closed")
		}
	})
}

func TestTransferGateStopsWaitingWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g transferGate
		g.enter()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.close(ctx)
		g.open()
		g.leave()
		g.close(t.Context())
	})
}

// fakeVoters is a cluster of the voters n1, n2 and n3, as n1 sees it. A transfer of the leadership takes no time.
type fakeVoters struct {
	mu        sync.Mutex
	leader    string
	changed   chan struct{}
	unfitIDs  map[string]bool
	down      map[string]bool
	transfers []string // the new leaders, in order
	err       error    // of each transfer
}

func (p *fakeVoters) RaftID() string { return "n1" }

func (p *fakeVoters) Voters() []string { return []string{"n1", "n2", "n3"} }

func (p *fakeVoters) Leader() (string, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leader, p.changed
}

func (p *fakeVoters) IsLeader() bool {
	leader, _ := p.Leader()
	return leader == "n1"
}

func (p *fakeVoters) Call(_ context.Context, id, name string, _ []byte) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case name != callFit || p.down[id]:
		return nil, ErrUnreachable
	case p.unfitIDs[id]:
		return nil, fault.ErrDiskFull
	default:
		return nil, nil
	}
}

func (p *fakeVoters) transferTo(_ context.Context, id string) error {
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
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *fakeVoters) set(change func()) {
	p.mu.Lock()
	change()
	p.mu.Unlock()
	synctest.Wait()
}

func (p *fakeVoters) unfit() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.unfitIDs["n1"] {
		return fmt.Errorf("%w: no space", fault.ErrDiskFull)
	}
	return nil
}

func (p *fakeVoters) transferred() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.transfers)
}

// runResigner runs the resigner of n1, the leader, while f changes the cluster.
func runResigner(t *testing.T, f func(p *fakeVoters, r *resigner)) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeVoters{leader: "n1", changed: make(chan struct{}), unfitIDs: map[string]bool{}, down: map[string]bool{}}
		r := &resigner{cluster: p, unfit: p.unfit, log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.run(ctx) })
		f(p, r)
		cancel()
		running.Wait()
	})
}

func TestFitLeaderKeepsLeadership(t *testing.T) {
	runResigner(t, func(p *fakeVoters, r *resigner) {
		time.Sleep(time.Hour)
		if got := p.transferred(); len(got) > 0 || r.refusal() != nil {
			t.Errorf("transferred to %v, writes fail with %v", got, r.refusal())
		}
	})
}

func TestUnfitLeaderTransfersToAFitVoter(t *testing.T) {
	runResigner(t, func(p *fakeVoters, r *resigner) {
		p.set(func() { p.unfitIDs["n1"], p.unfitIDs["n2"] = true, true })
		if err := r.refusal(); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a write during the transfer fails with %v, and does not wait for the next leader", err)
		}
		time.Sleep(fitnessInterval)
		synctest.Wait()
		if got := p.transferred(); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("transferred to %v", got)
		}
	})
}

func TestWritesAreRejectedWhileNoVoterIsFit(t *testing.T) {
	runResigner(t, func(p *fakeVoters, r *resigner) {
		p.set(func() { p.unfitIDs["n1"], p.unfitIDs["n2"], p.down["n3"] = true, true, true })
		time.Sleep(time.Minute)
		synctest.Wait()
		if err := r.refusal(); !errors.Is(err, fault.ErrDiskFull) || len(p.transferred()) > 0 {
			t.Errorf("writes fail with %v, transferred to %v", err, p.transferred())
		}
		p.set(func() { p.unfitIDs["n1"] = false })
		if err := r.refusal(); err != nil {
			t.Errorf("after the node is fit again: %v", err)
		}
		p.set(func() { p.unfitIDs["n1"], p.down["n3"] = true, false })
		time.Sleep(2 * maxResignPause)
		synctest.Wait()
		if got := p.transferred(); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("transferred to %v", got)
		}
	})
}

func TestUnfitLeaderBacksOff(t *testing.T) {
	runResigner(t, func(p *fakeVoters, _ *resigner) {
		p.set(func() { p.unfitIDs["n1"] = true })
		for range 600 { // ten minutes with an election per second
			time.Sleep(time.Second)
			synctest.Wait()
			p.elect("n1")
		}
		if n := len(p.transferred()); n < 10 || n > 30 {
			t.Errorf("%d transfers in ten minutes", n)
		}
	})
}

func TestFailedTransferIsRetried(t *testing.T) {
	runResigner(t, func(p *fakeVoters, r *resigner) {
		p.set(func() { p.unfitIDs["n1"], p.err = true, errors.New("too far behind") })
		time.Sleep(fitnessInterval)
		synctest.Wait()
		if err := r.refusal(); !errors.Is(err, fault.ErrDiskFull) {
			t.Errorf("writes fail with %v", err)
		}
		p.set(func() { p.err = nil })
		time.Sleep(2 * minResignPause)
		synctest.Wait()
		if p.IsLeader() {
			t.Error("n1 is still the leader")
		}
	})
}

func TestStepDown(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	old := c.leader()
	term := old.Term()
	old.StepDown(testContext(t))
	if old.IsLeader() {
		t.Error("the node is still the leader")
	}
	old.stop()
	leader := c.leaderOf(c.others(old)...)
	if leader.Term() != term+1 {
		t.Errorf("the term is %d, and was %d", leader.Term(), term)
	}
	for _, n := range c.others(old) {
		if waited := n.logs.lines("heartbeat timeout reached"); len(waited) > 1 { // The first one is from the start.
			t.Errorf("%s waited for the heartbeat timeout: %v", n.config.Name, waited)
		}
	}
	c.commitOn(c.others(old), "after")
}

func TestTransferLeadership(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	c.add("copy", fastMembership, func(c *Config) { c.NonVoter = true }).start().waitForCluster()
	old := c.leader()
	c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "copy:nonvoter")
	follower := slices.DeleteFunc(c.others(old), func(n *testNode) bool { return n.config.NonVoter })[0]

	name := follower.config.Name
	if leader, err := follower.TransferLeadership(testContext(t), name); err != nil || leader != name {
		t.Fatalf("the leader is %q, error %v", leader, err)
	}
	if leader := c.leader(); leader != follower {
		t.Fatalf("the leader is %s", leader.config.Name)
	}
	if leader, err := old.TransferLeadership(testContext(t), follower.RaftID()); err != nil || leader != follower.config.Name {
		t.Errorf("to the current leader: %q, error %v", leader, err)
	}
	if leader, err := old.TransferLeadership(testContext(t), ""); err != nil || leader == follower.config.Name {
		t.Errorf("to any voter: %q, error %v", leader, err)
	}
	_, err := old.TransferLeadership(testContext(t), "unknown")
	if !errors.Is(err, fault.ErrNodeNotFound) || fault.IsUnknown(err) {
		t.Errorf("to an unknown node: %v", err)
	}
	if _, err := old.TransferLeadership(testContext(t), "copy"); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("to a read replica: %v", err)
	}
}

func TestOnlyVoterCannotBeReplaced(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	if _, err := c.leader().TransferLeadership(testContext(t), ""); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("error %v", err)
	}
	if _, err := c.leader().RemoveNode(testContext(t), "n1", true, ""); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("the only voter was removed: %v", err)
	}
}
