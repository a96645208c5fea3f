package consensus

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
)

const (
	callTerm        = "term"         // returns the term of a node
	callReadIndex   = "read-index"   // returns a [confirmation] of the leader
	callLeaderIndex = "leader-index" // returns the applied index of the leader
)

const (
	// readIndexWait is how long a read waits for a leader, before the multiplier.
	readIndexWait = 2 * time.Second

	// confirmTimeout limits how long the leader waits for the voters, before the multiplier.
	confirmTimeout = time.Second

	defaultReadIndexInterval = 200 * time.Millisecond // see [Config.ReadIndexInterval]
)

// confirmation is the position of the leader at the start of a round in which a majority confirmed its leadership.
type confirmation struct {
	command   uint64 // the last committed command; no node had applied a later one
	committed uint64 // the last committed entry of any type
}

// reader gets read indexes from the leader.
type reader struct {
	raft           *raftNode
	leadership     *leadership
	removalWatcher *removalWatcher
	diagnosis      *diagnosis
	router         *router
	interval       time.Duration
	machine        StateMachine

	rounds       *coalescer[confirmation] // for the reads on this node
	leaderRounds *coalescer[uint64]       // for [reader.LeaderIndex]
	freshness    freshness
}

// ReadIndex returns an index that includes every write that was acknowledged before the call. A node that has applied it can
// serve a linearizable read. A majority of the voters has confirmed the leader since the call began, so a leader that was
// isolated or paused can't return an old index. The index also includes every write that any node had applied: what one read
// has shown, a later one on another node shows too. Concurrent calls share a round.
//
// ReadIndex waits for a leader for 2 s times the Raft multiplier. The error is [fault.ErrNoLeader] then.
func (r *reader) ReadIndex(ctx context.Context) (uint64, error) {
	c, err := r.confirmation(ctx)
	return c.command, err
}

// MaxCommitIndex returns an upper bound of the commit index at the time of the call: a client that has seen a later index
// has seen the log of another cluster. See [Member.ReadIndex] for waiting and errors.
//
// It is not a read index: the last committed entry may never reach a state machine, so do not wait until it is applied.
func (r *reader) MaxCommitIndex(ctx context.Context) (uint64, error) {
	c, err := r.confirmation(ctx)
	return c.committed, err
}

func (r *reader) confirmation(ctx context.Context) (confirmation, error) {
	if err := r.removalWatcher.Removed(); err != nil {
		return confirmation{}, err
	}
	wait, cancel := context.WithTimeout(ctx, r.raft.scaled(readIndexWait))
	defer cancel()
	c, err := r.rounds.ask(wait)
	if err != nil && ctx.Err() == nil && !errors.Is(err, fault.ErrNoLeader) {
		err = noLeaderError(r.diagnosis.WriteError(), "has confirmed a read")
	}
	return c, err
}

// confirm asks the leader for a confirmation. It is a round of all reads that wait on this node.
func (r *reader) confirm(ctx context.Context) (confirmation, error) {
	ctx, cancel := context.WithTimeout(ctx, r.raft.scaled(readIndexWait))
	defer cancel()
	response, err := r.router.CallLeaderIdempotent(ctx, callReadIndex, nil)
	if err != nil {
		return confirmation{}, noLeaderError(r.diagnosis.WriteError(), "has confirmed a read")
	}
	return decodeConfirmation(response)
}

// LeaderIndex is like [Member.ReadIndex], but no majority confirms the leader. So it needs one call, and none on the leader. A
// leader that was paused or isolated can return an old index until it notices that.
func (r *reader) LeaderIndex(ctx context.Context) (uint64, error) {
	if r.leadership.ReadyTerm() != 0 {
		return r.machine.Applied(), nil // A leader applies a write before it acknowledges it.
	}
	return r.leaderRounds.ask(ctx)
}

// askLeader is a round of [reader.LeaderIndex].
func (r *reader) askLeader(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, r.raft.scaled(readIndexWait))
	defer cancel()
	response, err := r.router.CallLeaderIdempotent(ctx, callLeaderIndex, nil)
	if err != nil || len(response) != 8 {
		return 0, noLeaderError(r.diagnosis.WriteError(), "has told its index")
	}
	return binary.BigEndian.Uint64(response), nil
}

func (r *reader) handleLeaderIndex(context.Context, []byte) ([]byte, error) {
	if r.leadership.ReadyTerm() == 0 {
		return nil, fault.ErrNotLeader
	}
	return binary.BigEndian.AppendUint64(nil, r.machine.Applied()), nil
}

// confirmer is the leader's side of a read index: it has a majority confirm its leadership.
type confirmer struct {
	raft       *raftNode
	leadership *leadership
	directory  *directory
	machine    StateMachine

	rounds *coalescer[confirmation] // for all nodes that ask this leader
}

func (f *confirmer) handleReadIndex(ctx context.Context, _ []byte) ([]byte, error) {
	c, err := f.rounds.ask(ctx)
	if err != nil {
		return nil, fault.ErrNotLeader // There may be another leader, or this one may be confirmed soon.
	}
	return c.encode(), nil
}

// confirmAsLeader is a round of all nodes that ask this node as the leader. The position must be read first: a write that a
// later leader acknowledges before the round makes the round fail.
func (f *confirmer) confirmAsLeader(ctx context.Context) (confirmation, error) {
	term := f.raft.CurrentTerm()
	if !f.raft.isLeader() || f.leadership.readyTerm.Load() != term {
		return confirmation{}, fmt.Errorf("%w: this node is not a leader that is ready", fault.ErrNoLeader)
	}
	committed := f.raft.CommitIndex()
	command, err := f.lastCommand(committed)
	if err != nil {
		return confirmation{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, f.raft.scaled(confirmTimeout))
	defer cancel()
	if err := f.confirmTerm(ctx, term); err != nil {
		return confirmation{}, err
	}
	if f.raft.CurrentTerm() != term {
		return confirmation{}, fmt.Errorf("%w: this node lost its leadership", fault.ErrNoLeader)
	}
	return confirmation{command, committed}, nil
}

// lastCommand returns the index of the last command up to a committed entry. Entries of other types never reach the state
// machine. The index that the state machine of this leader has applied may be lower, and a follower may have applied more.
func (f *confirmer) lastCommand(committed uint64) (uint64, error) {
	for index := committed; index > f.machine.Applied(); index-- {
		var entry raft.Log
		err := f.raft.storage.Log().GetLog(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			break // A snapshot of the state machine includes it.
		}
		if err != nil {
			return 0, err
		}
		if entry.Type == raft.LogCommand {
			return index, nil
		}
	}
	return f.machine.Applied(), nil
}

// confirmTerm asks all voters for their term, and returns nil when a majority is still in the given term. A voter stores a
// higher term before it votes for another leader, so there was no other leader then.
//
// VerifyLeader of raft v1.8.0 is not enough: it counts the responses of nonvoters, and responses to heartbeats that were sent
// before the call. A leader that had been paused could confirm a stale read.
func (f *confirmer) confirmTerm(ctx context.Context, term uint64) error {
	voters := f.raft.voters()
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	responses := make(chan bool, len(voters))
	confirmed, pending := 0, 0
	for _, v := range voters {
		if string(v.ID) == f.raft.id {
			confirmed++
			continue
		}
		pending++
		calls.Go(func() { responses <- f.isInTerm(ctx, string(v.ID), term) })
	}
	for confirmed <= len(voters)/2 {
		if pending == 0 {
			return fmt.Errorf("%w: %d of %d voters confirm the leadership of this node", fault.ErrNoLeader, confirmed, len(voters))
		}
		pending--
		if <-responses {
			confirmed++
		}
	}
	return nil
}

func (f *confirmer) isInTerm(ctx context.Context, raftID string, term uint64) bool {
	response, err := f.directory.Call(ctx, raftID, callTerm, nil)
	return err == nil && len(response) == 8 && binary.BigEndian.Uint64(response) == term
}

func (f *confirmer) handleTerm(context.Context, []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(nil, f.raft.CurrentTerm()), nil
}

func (c confirmation) encode() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, c.command), c.committed)
}

func decodeConfirmation(b []byte) (confirmation, error) {
	if len(b) != 16 {
		return confirmation{}, fmt.Errorf("the leader's confirmation has %d bytes, not 16", len(b))
	}
	return confirmation{command: binary.BigEndian.Uint64(b), committed: binary.BigEndian.Uint64(b[8:])}, nil
}

// errStopping is the error of requests to a closed coalescer.
var errStopping = fmt.Errorf("%w: this node is stopping", fault.ErrNoLeader)

// coalescer serves concurrent requests with few rounds of one function. A request gets the result of a round that started
// after the request.
type coalescer[T any] struct {
	do func(context.Context) (T, error)

	mu      sync.Mutex
	next    *round[T]          // for the requests since the current round started; nil if there are none
	cancel  context.CancelFunc // of the current round; nil if there is none
	closed  bool
	running sync.WaitGroup
}

type round[T any] struct {
	done   chan struct{}
	result T
	err    error
}

func newCoalescer[T any](do func(context.Context) (T, error)) *coalescer[T] {
	return &coalescer[T]{do: do}
}

// ask returns the result of a round that starts after the call.
func (c *coalescer[T]) ask(ctx context.Context) (result T, err error) {
	r, err := c.join()
	if err != nil {
		return result, err
	}
	select {
	case <-r.done:
		return r.result, r.err
	case <-ctx.Done():
		return result, ctx.Err()
	}
}

// join returns the next round, and starts it if there is no current one.
func (c *coalescer[T]) join() (*round[T], error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, errStopping
	}
	if c.next == nil {
		c.next = &round[T]{done: make(chan struct{})}
	}
	if c.cancel == nil {
		ctx, cancel := context.WithCancel(context.Background()) // No request may cancel the round of the others.
		c.cancel = cancel
		c.running.Go(func() { c.run(ctx) })
	}
	return c.next, nil
}

// run does rounds as long as there are requests.
func (c *coalescer[T]) run(ctx context.Context) {
	for r := c.start(); r != nil; r = c.start() {
		r.result, r.err = c.do(ctx)
		close(r.done)
	}
}

// start makes the next round the current one. It returns nil if there are no requests.
func (c *coalescer[T]) start() *round[T] {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.next
	c.next = nil
	if r == nil {
		c.cancel()
		c.cancel = nil
	}
	return r
}

// close cancels the current round and waits for it.
func (c *coalescer[T]) close() {
	c.mu.Lock()
	c.closed = true
	if c.cancel != nil {
		c.cancel()
	}
	c.mu.Unlock()
	c.running.Wait()
}
