package consensus

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// maxQueued limits how many commands wait in a batcher.
	// The callers of further commands would time out anyway.
	maxQueued = 16384

	// Commands of more than smallCommand bytes may fill only three quarters of the queue, so that
	// they can't lock out small commands.
	smallCommand = 16 << 10

	// maxBatchSize limits the bytes of a batch with several commands.
	maxBatchSize = 512 << 10

	// A batch waits for the previous one, because each batch costs disk syncs on all nodes. After
	// overlapAfter it starts anyway, so that a slow disk or network does not delay a write twice.
	// At most maxInFlight batches are in progress.
	overlapAfter = 20 * time.Millisecond
	maxInFlight  = 2
)

// batcher combines commands in batches. Commands that arrive during a batch or shortly after it
// share the next one. An idle batcher sends a command immediately. On the leader a batch becomes a
// log entry, and on a follower a call to the leader.
type batcher struct {
	// send must finish each proposal of the batch. The batch is in progress until send returns.
	send func(ctx context.Context, batch []*proposal)

	maxKeys  int    // limits the keys of a batch with several commands
	maxBytes int    // limits the bytes in the queue; an empty queue takes any command
	where    string // ends the errors about the queue, such as "on the leader"

	refusals atomic.Uint64 // counts the commands that found the queue full

	mu       sync.Mutex
	queue    []*proposal
	bytes    int  // of the commands in the queue
	inFlight int  // batches in progress
	backlog  bool // the last batch has left commands in the queue
	closed   bool
	wake     chan struct{} // has a value if the queue may not be empty
}

// proposal is a command that waits for its result.
type proposal struct {
	EncodedCommand
	taken bool // it is in a batch, or its caller gave up before that
	done  chan proposalResult
}

type proposalResult struct {
	value any
	err   error
}

// finish passes the result to the caller. It must be called once.
func (p *proposal) finish(value any, err error) {
	p.done <- proposalResult{value: value, err: err}
}

func newBatcher(send func(context.Context, []*proposal), maxKeys, maxBytes int, where string) *batcher {
	return &batcher{
		send:     send,
		maxKeys:  maxKeys,
		maxBytes: maxBytes,
		where:    where,
		wake:     make(chan struct{}, 1),
	}
}

// propose waits until a command is applied, and returns its result.
func (b *batcher) propose(ctx context.Context, c EncodedCommand) (any, error) {
	return b.await(ctx, b.enqueue(c.traced(ctx))[0])
}

// enqueue adds commands to the queue at the same time, so that they can share a batch.
// It returns a proposal for each.
func (b *batcher) enqueue(commands ...EncodedCommand) []*proposal {
	proposals := make([]*proposal, len(commands))
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, c := range commands {
		p := &proposal{EncodedCommand: c, done: make(chan proposalResult, 1)}
		switch {
		case b.closed:
			p.finish(nil, fault.ErrNotLeader)
		case !b.hasRoom(len(c.Data)):
			b.refusals.Add(1)
			p.finish(nil, fmt.Errorf("%w (limit=queued_writes): %d writes (%d KiB) are queued %s",
				fault.ErrOverloaded, len(b.queue), b.bytes>>10, b.where))
		default:
			b.queue = append(b.queue, p)
			b.bytes += len(c.Data)
		}
		proposals[i] = p
	}
	concurrent.Notify(b.wake)
	return proposals
}

// hasRoom reports whether the queue can take a command of size bytes. The caller must hold b.mu.
func (b *batcher) hasRoom(size int) bool {
	if len(b.queue) >= maxQueued {
		return false
	}
	room := b.maxBytes - b.bytes
	if size > smallCommand {
		room -= b.maxBytes / 4
	}
	return len(b.queue) == 0 || size <= room
}

// await returns the result of a proposal. If ctx ends before the command is in a batch, the command
// is withdrawn. If ctx ends later, the outcome is unknown.
func (b *batcher) await(ctx context.Context, p *proposal) (any, error) {
	select {
	case r := <-p.done:
		return r.value, r.err
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.taken {
		return nil, fault.Unknown(fmt.Errorf("%w before the leader confirmed the write", fault.ErrTimeout))
	}
	p.taken = true
	return nil, fmt.Errorf("%w while the write was queued %s", fault.ErrTimeout, b.where)
}

// run sends batches until ctx ends. It returns when no batch is in progress any more.
func (b *batcher) run(ctx context.Context) {
	var batches sync.WaitGroup
	defer batches.Wait()
	defer b.close()

	slots := make(chan struct{}, maxInFlight)
	for concurrent.Receive(ctx, b.wake) {
		for {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			batch := b.next()
			if len(batch) == 0 {
				<-slots
				break
			}

			began := time.Now()
			done := make(chan struct{})
			batches.Go(func() {
				defer close(done)
				b.send(ctx, batch)
				b.mu.Lock()
				defer b.mu.Unlock()
				b.inFlight--
				<-slots
			})

			select {
			case <-done:
				// More than overlapAfter can have passed if the process was paused.
				b.awaitMore(len(batch), min(time.Since(began), overlapAfter)/2)
			case <-time.After(overlapAfter):
			}
		}
	}
}

// awaitMore waits until n more commands are queued, but no longer than limit. It returns
// immediately if n is 1, so that a light load never waits, or if the last batch has left commands
// in the queue.
//
// The callers of a finished batch often send their next commands immediately. Without the wait,
// they and the callers in the queue would use alternate batches, which costs twice the disk syncs.
// MySQL's group commit also waits for a count or a time.
func (b *batcher) awaitMore(n int, limit time.Duration) {
	queued, backlog := b.queued()
	if backlog || n == 1 {
		return
	}
	timeout := time.After(limit)
	for want := queued + n; queued < want; queued, _ = b.queued() {
		select {
		case <-b.wake:
		case <-timeout:
			return
		}
	}
}

func (b *batcher) queued() (commands int, backlog bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue), b.backlog
}

// next removes the commands for the next batch from the queue.
func (b *batcher) next() []*proposal {
	b.mu.Lock()
	defer b.mu.Unlock()

	var batch []*proposal
	var size, keys int
	used := map[string]bool{}
	isUsed := func(key string) bool { return used[key] }
	rest := b.queue[:0]
	b.bytes = 0
	for _, p := range b.queue {
		if p.taken { // its caller gave up
			continue
		}
		tooLarge := size+len(p.Data) > maxBatchSize || keys+len(p.Keys) > b.maxKeys
		full := false
		if len(batch) > 0 {
			// A command without keys gets a batch of its own.
			mustBeAlone := len(p.Keys) == 0 || len(batch[0].Keys) == 0
			full = tooLarge || mustBeAlone
		}
		if full || slices.ContainsFunc(p.Keys, isUsed) {
			rest = append(rest, p)
			b.bytes += len(p.Data)
		} else {
			p.taken = true
			batch = append(batch, p)
			size += len(p.Data)
			keys += len(p.Keys)
		}

		// The keys count as used even if p stays in the queue.
		// Otherwise later commands could keep it there forever.
		for _, key := range p.Keys {
			used[key] = true
		}
	}

	clear(b.queue[len(rest):])
	b.queue = rest
	b.backlog = len(rest) > 0
	if len(batch) > 0 {
		b.inFlight++
	}
	return batch
}

// busy reports whether a batch is in progress.
func (b *batcher) busy() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.inFlight > 0
}

// close refuses the commands that are still queued, and all later ones.
// Another node may accept them.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, p := range b.queue {
		if !p.taken {
			p.taken = true
			p.finish(nil, fault.ErrNotLeader)
		}
	}
	b.queue = nil
}
