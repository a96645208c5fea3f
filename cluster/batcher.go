package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/fault"
)

const (
	// maxQueued limits how many commands wait on the leader. Any more would wait longer than their callers do.
	maxQueued = 16384

	// maxEntrySize limits the size of a log entry with several commands.
	maxEntrySize = 512 << 10

	// maxInFlight limits how many entries are being replicated. With one, the leader would idle while the disks write. With
	// many, the entries would be small, and each costs a disk sync.
	maxInFlight = 2
)

// batcher puts the commands that arrive at the leader into log entries. Commands that arrive while entries are being
// replicated share the next one. If there are none, a command does not wait.
type batcher struct {
	codec    CommandCodec
	leader   string                                               // the Raft id of this node
	append   func(ctx context.Context, entry []byte) (any, error) // [appender.appendEntry]
	versions func() int                                           // [contacts.supportedCommands]

	mu      sync.Mutex
	queue   []*proposal
	entries map[*proposal]time.Time // the first command of each entry without a result, and when the entry was made
	closed  bool
	wake    chan struct{} // has a value if the queue may not be empty
}

// proposal is a command that waits for its result.
type proposal struct {
	Command
	taken bool // it is in an entry, or its caller gave up before that
	done  chan proposalResult
}

type proposalResult struct {
	value any
	err   error
}

func newBatcher(
	codec CommandCodec, leader string, appendEntry func(context.Context, []byte) (any, error), versions func() int,
) *batcher {
	return &batcher{
		codec: codec, leader: leader, append: appendEntry, versions: versions,
		entries: map[*proposal]time.Time{}, wake: make(chan struct{}, 1),
	}
}

// propose waits until a command is applied, and returns its result. If ctx ends before the command is in an entry, the
// command is withdrawn. After that the outcome is unknown.
func (b *batcher) propose(ctx context.Context, c Command) (any, error) {
	if err := c.checkVersion(b.versions); err != nil {
		return nil, err
	}
	p := &proposal{Command: c, done: make(chan proposalResult, 1)}
	if err := b.enqueue(p); err != nil {
		return nil, err
	}
	select {
	case r := <-p.done:
		return r.value, r.err
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.taken {
		return nil, fault.Unknown(fmt.Errorf("%w while the write was being replicated", fault.ErrTimeout))
	}
	p.taken = true
	return nil, fmt.Errorf("%w while the write was queued on the leader", fault.ErrTimeout)
}

func (b *batcher) enqueue(p *proposal) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return fault.ErrNotLeader
	}
	if len(b.queue) >= maxQueued {
		return fmt.Errorf("%w: %d writes are queued on the leader", fault.ErrOverloaded, maxQueued)
	}
	b.queue = append(b.queue, p)
	select {
	case b.wake <- struct{}{}:
	default:
	}
	return nil
}

// run appends entries until ctx ends. It returns when all of them have a result.
func (b *batcher) run(ctx context.Context) {
	var entries sync.WaitGroup
	defer entries.Wait()
	defer b.close()
	slots := make(chan struct{}, maxInFlight)
	for {
		select {
		case <-b.wake:
		case <-ctx.Done():
			return
		}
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
			entries.Go(func() {
				b.commit(ctx, batch)
				<-slots
			})
		}
	}
}

// next removes the commands for the next entry from the queue.
func (b *batcher) next() []*proposal {
	b.mu.Lock()
	defer b.mu.Unlock()
	var batch []*proposal
	size := 0
	used := map[string]bool{}
	isUsed := func(key string) bool { return used[key] }
	rest := b.queue[:0]
	for _, p := range b.queue {
		if p.taken { // its caller gave up
			continue
		}
		full := len(batch) > 0 && (size+len(p.Data) > maxEntrySize || len(p.Keys) == 0 || len(batch[0].Keys) == 0)
		if full || slices.ContainsFunc(p.Keys, isUsed) {
			rest = append(rest, p)
		} else {
			p.taken = true
			batch = append(batch, p)
			size += len(p.Data)
		}
		for _, key := range p.Keys {
			used[key] = true // also if p stays in the queue, or later commands could keep it there forever
		}
	}
	clear(b.queue[len(rest):])
	b.queue = rest
	if len(batch) > 0 {
		b.entries[batch[0]] = time.Now()
	}
	return batch
}

// waiting returns for how long the oldest entry has been waiting for its result.
func (b *batcher) waiting() (longest time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, start := range b.entries {
		longest = max(longest, time.Since(start))
	}
	return longest
}

func (b *batcher) commit(ctx context.Context, batch []*proposal) {
	commands := make([][]byte, len(batch))
	version := 1
	for i, p := range batch {
		commands[i] = p.Data
		version = max(version, p.Version)
	}
	response, err := b.append(ctx, b.codec.EncodeEntry(version, b.leader, commands))
	b.mu.Lock()
	delete(b.entries, batch[0])
	b.mu.Unlock()
	results, ok := response.([]any)
	if err == nil && (!ok || len(results) != len(batch)) {
		err = fault.Unknown(errors.New("the state machine of the leader has failed"))
	}
	for i, p := range batch {
		r := proposalResult{err: err}
		if err == nil {
			r.value = results[i]
			r.err, _ = results[i].(error)
		}
		p.done <- r
	}
}

// close refuses the commands that are still queued, and all later ones. Another node may accept them.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, p := range b.queue {
		if !p.taken {
			p.taken = true
			p.done <- proposalResult{err: fault.ErrNotLeader}
		}
	}
	b.queue = nil
}
