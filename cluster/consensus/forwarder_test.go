package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// isApplied reports whether the state machine of a node has a command.
func (n *testNode) isApplied(command string) bool {
	return slices.ContainsFunc(n.machine.Entries(), func(entry string) bool {
		return slices.Contains(strings.Split(strings.TrimPrefix(entry, commandPrefix), "\n"), command)
	})
}

// fillCalls starts as many calls to the leader as a follower may have in progress. The function waits for their errors.
func (n *testNode) fillCalls() (wait func() []error) {
	errs := make([]error, maxInFlight)
	var calls sync.WaitGroup
	for i := range errs {
		calls.Go(func() { _, errs[i] = n.Propose(testContext(n.t), commandOf(fmt.Sprint("sent", i))) })
		time.Sleep(overlapAfter + time.Millisecond)
	}
	return func() []error {
		calls.Wait()
		return errs
	}
}

func TestEachWriteOfAForwardedBatchHasItsOwnOutcome(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		follower := c.others(leader)[0]
		batch := follower.forwarder.batcher.enqueue(
			commandOf("a"), EncodedCommand{Keys: []string{"empty"}}, commandOf(refusedPrefix), commandOf(newerPrefix), commandOf("b"))
		for i, want := range []struct {
			result  any
			err     error
			decided bool // by the state machine
		}{
			{result: "applied a"}, {err: registry.ErrInvalid}, {err: registry.ErrPreconditionFailed, decided: true},
			{err: fault.ErrNodeTooOld}, {result: "applied b"},
		} {
			result, err := follower.forwarder.batcher.await(testContext(t), batch[i])
			if result != want.result || !errors.Is(err, want.err) || fault.IsUnknown(err) || (fault.IndexOf(err) > 0) != want.decided {
				t.Errorf("write %d: result %v, error %v at index %d, want %+v", i, result, err, fault.IndexOf(err), want)
			}
		}
		if got, want := leader.machine.Entries(), []string{commandPrefix + "a\nrefused\nb"}; !slices.Equal(got, want) {
			t.Errorf("the log has %q, want %q", got, want)
		}
	})
}

func TestWriteThatAFollowerHasNotSentIsNotApplied(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		follower := c.others(leader)[0]
		release := leader.machine.hold()
		defer release()
		sent := follower.fillCalls()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := follower.Propose(ctx, commandOf("queued")); !errors.Is(err, fault.ErrTimeout) || fault.IsUnknown(err) {
			t.Errorf("error %v, want ErrTimeout with a known outcome", err)
		}
		release()
		if err := errors.Join(sent()...); err != nil {
			t.Errorf("the writes that were sent: %v", err)
		}
		if _, err := follower.Propose(testContext(t), commandOf("later")); err != nil || leader.isApplied("queued") {
			t.Errorf("a later write: error %v and the log %q, want no error and no withdrawn write", err, leader.machine.Entries())
		}
	})
}

// The calls to the stalled leader are still open when its successor is elected.
func TestQueuedWriteGoesToTheNextLeaderAtOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		follower := c.others(leader)[0]
		defer leader.machine.hold()()
		sent := follower.fillCalls()
		successor, _ := serverIn(leader.raft.servers(), raft.ServerID(c.others(leader)[1].RaftID()))
		time.AfterFunc(time.Second, func() {
			_ = leader.raft.transport.TransferLeadership(t.Context(), leader.directory.rpcHeader(), successor)
		})
		if _, err := follower.Propose(testContext(t), commandOf("queued")); err != nil {
			t.Errorf("the queued write: %v", err)
		}
		if waited := time.Since(follower.LeaderSince()); waited >= lateResponseWait {
			t.Errorf("the queued write ended %s after the election, want less than %s", waited, lateResponseWait)
		}
		for _, err := range sent() {
			if !fault.IsUnknown(err) {
				t.Errorf("a write that was sent: error %v, want an unknown outcome", err)
			}
		}
	})
}

func TestForwardedBatchChangesNoMoreInstancesThanOneWriteCan(t *testing.T) {
	t.Parallel()
	b := newForwarder(nil, nil, 1<<30).batcher
	for i := range api.MaxOperations + 1 {
		b.enqueue(commandOf(fmt.Sprint(i)))
	}
	if first, second := len(b.next()), len(b.next()); first != api.MaxOperations || second != 1 {
		t.Errorf("the batches have %d and %d writes, want %d and 1", first, second, api.MaxOperations)
	}
}

func TestOutcomeKeepsItsMeaningOnTheWayToTheFollower(t *testing.T) {
	t.Parallel()
	machine := newTestMachine()
	for _, want := range []error{fault.ErrNotLeader, fault.ErrOverloaded, errLost} {
		sent, received := outcomeBatch{encodeOutcome(machine, nil, want)}, outcomeBatch{}
		if err := codec.Decode(codec.Append(nil, sent.fields), received.fields); err != nil {
			t.Fatal(err)
		}
		_, got := received[0].decode(machine)
		if got == nil || got.Error() != want.Error() || fault.IsUnknown(got) != fault.IsUnknown(want) ||
			errors.Is(got, fault.ErrNotLeader) != errors.Is(want, fault.ErrNotLeader) {
			t.Errorf("%v arrives as %v, unknown: %t", want, got, fault.IsUnknown(got))
		}
	}
}

func TestOverloadedLeaderDoesNotGetWritesOneByOne(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		leader := w.newNode("leader").open()
		leader.Handle(callProposeBatch, func(context.Context, []byte) ([]byte, error) { return nil, fault.ErrOverloaded })
		if err := leader.Start(); err != nil {
			t.Fatal(err)
		}
		c := &testCluster{t: t, network: w, nodes: []*testNode{leader.waitForCluster()}}
		b := c.add("follower", func(c *Config) { c.NonVoter = true }).start().forwarder.batcher
		c.leader()
		for _, p := range b.enqueue(commandOf("a"), commandOf("b")) {
			if _, err := b.await(testContext(t), p); !errors.Is(err, fault.ErrOverloaded) || fault.IsUnknown(err) {
				t.Errorf("error %v, want ErrOverloaded with a known outcome", err)
			}
		}
	})
}
