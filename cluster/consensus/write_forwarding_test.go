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

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// isApplied reports whether the state machine of a node has a command.
func (n *testNode) isApplied(command string) bool {
	return slices.ContainsFunc(n.machine.Entries(), func(entry string) bool {
		return slices.Contains(strings.Split(strings.TrimPrefix(entry, clustertest.CommandPrefix), "\n"), command)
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
		batch := follower.forwards.enqueue(
			commandOf("a"), EncodedCommand{Keys: []string{"empty"}}, commandOf(clustertest.RefusedPrefix),
			commandOf(clustertest.NewerPrefix), commandOf("b"))
		for i, want := range []struct {
			result  any
			err     error
			decided bool // by the state machine
		}{
			{result: "applied a"}, {err: registry.ErrInvalid}, {err: registry.ErrPreconditionFailed, decided: true},
			{err: fault.ErrNodeTooOld}, {result: "applied b"},
		} {
			result, err := follower.forwards.await(testContext(t), batch[i])
			if result != want.result || !errors.Is(err, want.err) || fault.IsUnknown(err) ||
				(fault.IndexOf(err) > 0) != want.decided {
				t.Errorf("write %d: result %v, error %v at index %d, want %+v", i, result, err,
					fault.IndexOf(err), want)
			}
		}
		if got, want := leader.machine.Entries(),
			[]string{clustertest.CommandPrefix + "a\nrefused\nb"}; !slices.Equal(got, want) {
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
		release := leader.machine.Hold()
		defer release()
		sent := follower.fillCalls()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := follower.Propose(ctx, commandOf("queued")); !errors.Is(err, fault.ErrTimeout) ||
			fault.IsUnknown(err) {
			t.Errorf("error %v, want ErrTimeout with a known outcome", err)
		}
		release()
		if err := errors.Join(sent()...); err != nil {
			t.Errorf("the writes that were sent: %v", err)
		}
		if _, err := follower.Propose(testContext(t), commandOf("later")); err != nil || leader.isApplied("queued") {
			t.Errorf("a later write: error %v and the log %q, want no error and no withdrawn write", err,
				leader.machine.Entries())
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
		defer leader.machine.Hold()()
		sent := follower.fillCalls()
		next := c.others(leader)[1].peers.Self()
		successor := raft.Server{ID: raft.ServerID(next.RaftID), Address: next.RaftAddress()}
		time.AfterFunc(time.Second, func() {
			_ = leader.transport.TransferLeadership(t.Context(), leader.rpcHeader(), successor)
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
	b := loopback(t).newNode("n1").open().forwards
	for i := range api.MaxOperations + 1 {
		b.enqueue(commandOf(fmt.Sprint(i)))
	}
	if first, second := len(b.next()), len(b.next()); first != api.MaxOperations || second != 1 {
		t.Errorf("the batches have %d and %d writes, want %d and 1", first, second, api.MaxOperations)
	}
}

func TestOutcomeKeepsItsMeaningOnTheWayToTheFollower(t *testing.T) {
	t.Parallel()
	machine := clustertest.NewMachine()
	for _, want := range []error{fault.ErrNotLeader, fault.ErrOverloaded, errLost} {
		sent, received := outcomeBatch{encodeOutcome(machine, nil, want)}, outcomeBatch{}
		if err := codec.Decode(codec.Append(nil, sent.Fields), received.Fields); err != nil {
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
		leader.peers.Handle(string(callPropose), func(context.Context, []byte) ([]byte, error) {
			return nil, fault.ErrOverloaded
		})
		leader.run()
		c := w.bootstrap(leader)
		b := c.addReplica("follower").forwards
		c.leader()
		for _, p := range b.enqueue(commandOf("a"), commandOf("b")) {
			if _, err := b.await(testContext(t), p); !errors.Is(err, fault.ErrOverloaded) || fault.IsUnknown(err) {
				t.Errorf("error %v, want ErrOverloaded with a known outcome", err)
			}
		}
	})
}

func FuzzOutcomes(f *testing.F) {
	seed := outcomeBatch{
		encodeOutcome(clustertest.NewMachine(), "a", nil), encodeOutcome(nil, nil, fault.Unknown(fault.ErrTimeout)),
	}
	f.Add(codec.Append(nil, seed.Fields))
	f.Fuzz(func(_ *testing.T, b []byte) {
		var outcomes outcomeBatch
		_ = codec.Decode(b, outcomes.Fields)
		for _, o := range outcomes {
			if _, err := o.decode(clustertest.NewMachine()); err != nil {
				encodeOutcome(nil, nil, err) // A node that relays the call does this.
			}
		}
	})
}
