package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
)

// batchLog is a log that commits entries one by one, each after a delay.
type batchLog struct {
	*clustertest.Machine // the codec
	delay                time.Duration
	err                  error // of every entry

	mu      sync.Mutex
	entries [][]string // the commands of each entry
}

func (l *batchLog) append(_ context.Context, entry []byte) (any, error) {
	time.Sleep(l.delay)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return nil, l.err
	}
	commands := strings.Split(strings.TrimPrefix(string(entry), clustertest.CommandPrefix), "\n")
	l.entries = append(l.entries, commands)
	results := make([]any, len(commands))
	for i := range results {
		results[i] = len(l.entries) // the index of the entry
	}
	return results, nil
}

func (l *batchLog) newBatcher() *batcher {
	l.Machine = clustertest.NewMachine()
	return newEntryBatcher(l, "leader", func() int { return 1 }, 1<<20, l.append)
}

// batching runs a batcher in fake time while f proposes commands.
func batching(t *testing.T, log *batchLog, f func(t *testing.T, b *batcher)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := log.newBatcher()
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { b.run(ctx) })
		f(t, b)
		stop()
		running.Wait()
	})
}

func commandOf(name string) EncodedCommand {
	return EncodedCommand{Data: []byte(name), Keys: []string{name}, Version: 1}
}

func TestBatcherSharesEntriesWithoutDelayingSingleCommands(t *testing.T) {
	t.Parallel()
	log := &batchLog{delay: 5 * time.Millisecond}
	batching(t, log, func(t *testing.T, b *batcher) {
		start := time.Now()
		if _, err := b.propose(t.Context(), commandOf("first")); err != nil || time.Since(start) != log.delay {
			t.Errorf("a single command took %s, error %v, want %s", time.Since(start), err, log.delay)
		}
		var proposals sync.WaitGroup
		for i := range 500 {
			proposals.Go(func() {
				if _, err := b.propose(t.Context(), commandOf(fmt.Sprint(i))); err != nil {
					t.Error(err)
				}
			})
		}
		proposals.Wait()
	})
	if n := len(log.entries); n > 3 {
		t.Errorf("one command and then 500 concurrent ones took %d entries, want at most 3", n)
	}
}

func TestBatchWaitsForThePreviousOneUnlessThatIsSlow(t *testing.T) {
	t.Parallel()
	for delay, wait := range map[time.Duration]time.Duration{
		overlapAfter / 2: overlapAfter / 2, 10 * overlapAfter: overlapAfter,
	} {
		batching(t, &batchLog{delay: delay}, func(t *testing.T, b *batcher) {
			b.enqueue(commandOf("first"))
			synctest.Wait()
			start := time.Now()
			if _, err := b.propose(t.Context(), commandOf("second")); err != nil || time.Since(start) != wait+delay {
				t.Errorf("entries take %s: error %v after %s, want success after %s", delay, err,
					time.Since(start), wait+delay)
			}
		})
	}
}

func TestCallersThatWriteAgainShareOneBatch(t *testing.T) {
	t.Parallel()
	const callers, writes, roundTrip = 16, 20, time.Millisecond
	log := &batchLog{delay: 10 * time.Millisecond}
	batching(t, log, func(t *testing.T, b *batcher) {
		var all sync.WaitGroup
		for caller := range callers {
			all.Go(func() {
				time.Sleep(time.Duration(caller) * time.Microsecond) // The first batch has only the first caller.
				for n := range writes {
					start := time.Now()
					_, err := b.propose(t.Context(), commandOf(fmt.Sprint(caller)))
					if took := time.Since(start); err != nil || (n == writes/2 && took != log.delay) {
						t.Errorf("write %d took %s, error %v, want %s", n, took, err, log.delay)
					}
					time.Sleep(roundTrip)
				}
			})
		}
		all.Wait()
	})
	if n := len(log.entries); n > writes+2 {
		t.Errorf("%d callers with %d writes each took %d entries, want at most %d", callers, writes, n, writes+2)
	}
}

func TestWaitForCallersThatDoNotWriteAgain(t *testing.T) {
	t.Parallel()
	const delay = 10 * time.Millisecond
	for _, c := range []struct {
		name  string
		first []EncodedCommand
		wait  time.Duration
	}{
		{"a batch", []EncodedCommand{commandOf("a"), commandOf("b")}, delay / 2},
		{"a single command", []EncodedCommand{commandOf("a")}, 0},
		{"a batch that leaves a backlog", []EncodedCommand{commandOf("a"), commandOf("b"), commandOf("a")}, 0},
	} {
		batching(t, &batchLog{delay: delay}, func(t *testing.T, b *batcher) {
			b.enqueue(c.first...)
			synctest.Wait()
			start, want := time.Now(), delay+c.wait+delay
			if _, err := b.propose(t.Context(), commandOf("next")); err != nil || time.Since(start) != want {
				t.Errorf("after %s: error %v after %s, want success after %s", c.name, err, time.Since(start), want)
			}
		})
	}
}

// Commands are named by their keys: "ab1" changes a and b. A command without keys is named by its number alone.
func TestBatcherNeverPutsTwoCommandsWithACommonKeyInOneEntry(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		names := rapid.SliceOfN(rapid.StringMatching(`[a-d]{0,3}`), 1, 40).Draw(rt, "commands")
		log := &batchLog{delay: time.Millisecond}
		batching(t, log, func(t *testing.T, b *batcher) {
			var proposals sync.WaitGroup
			for i, name := range names {
				c := EncodedCommand{Data: fmt.Appendf(nil, "%s%02d", name, i), Version: 1}
				for _, key := range name {
					c.Keys = append(c.Keys, string(key))
				}
				proposals.Go(func() {
					if _, err := b.propose(t.Context(), c); err != nil {
						t.Error(err)
					}
				})
				synctest.Wait() // so that the queue is in order
			}
			proposals.Wait()
		})
		committed := 0
		for _, entry := range log.entries {
			committed += len(entry)
			used := map[rune]bool{}
			for _, c := range entry {
				keys := strings.TrimRight(c, "0123456789")
				if keys == "" && len(entry) > 1 {
					rt.Errorf("a command without keys shares its entry: %v", entry)
				}
				for _, key := range slices.Compact(slices.Sorted(slices.Values([]rune(keys)))) {
					if used[key] {
						rt.Errorf("entry %v: two commands have the key %q", entry, key)
					}
					used[key] = true
				}
			}
		}
		if committed != len(names) {
			rt.Errorf("%d of %d commands are in the log, want all", committed, len(names))
		}
	})
}

func TestBatcherWithdrawsAQueuedCommandWhoseCallerGivesUp(t *testing.T) {
	t.Parallel()
	log := &batchLog{delay: time.Second}
	batching(t, log, func(t *testing.T, b *batcher) {
		var proposals sync.WaitGroup
		for i := range maxInFlight {
			proposals.Go(func() { _, _ = b.propose(t.Context(), commandOf(fmt.Sprint(i))) })
			time.Sleep(overlapAfter + time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := b.propose(ctx, commandOf("queued")); !errors.Is(err, fault.ErrTimeout) || fault.IsUnknown(err) {
			t.Errorf("error %v, want ErrTimeout with a known outcome", err)
		}
		proposals.Wait()

		ctx, cancel = context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := b.propose(ctx, commandOf("in flight")); !errors.Is(err, fault.ErrTimeout) ||
			!fault.IsUnknown(err) {
			t.Errorf("after the command is in an entry: error %v, want ErrTimeout with an unknown outcome", err)
		}
		time.Sleep(2 * time.Second)
	})
	if n := len(log.entries); n != maxInFlight+1 {
		t.Errorf("%d entries are in the log, want %d", n, maxInFlight+1)
	}
}

// Nothing would start the next entry if the only queued command were skipped because of a withdrawn one.
func TestWithdrawnCommandDoesNotBlockOthersWithItsKey(t *testing.T) {
	t.Parallel()
	b := new(batchLog).newBatcher()
	waiting := &proposal{EncodedCommand: commandOf("same")}
	b.queue = []*proposal{{EncodedCommand: commandOf("same"), taken: true}, waiting}
	if batch := b.next(); len(batch) != 1 || batch[0] != waiting || len(b.queue) != 0 {
		t.Errorf("%d commands are in the next entry, %d stay in the queue, want 1 and 0", len(batch), len(b.queue))
	}
}

func TestBatcherRefusesCommands(t *testing.T) {
	t.Parallel()
	full := new(batchLog).newBatcher()
	full.queue = make([]*proposal, maxQueued)
	stopped := new(batchLog).newBatcher()
	stopped.close()
	for name, c := range map[string]struct {
		b    *batcher
		want error
	}{
		"the queue is full":       {full, fault.ErrOverloaded},
		"the batcher has stopped": {stopped, fault.ErrNotLeader},
	} {
		_, err := c.b.propose(t.Context(), commandOf("x"))
		if !errors.Is(err, c.want) || fault.IsUnknown(err) {
			t.Errorf("%s: error %v, want %v with a known outcome", name, err, c.want)
		}
	}
}

func TestAFailedEntryFailsItsCommands(t *testing.T) {
	t.Parallel()
	batching(t, &batchLog{err: fault.ErrNotLeader}, func(t *testing.T, b *batcher) {
		for _, name := range []string{"a", "b"} {
			if _, err := b.propose(t.Context(), commandOf(name)); !errors.Is(err, fault.ErrNotLeader) {
				t.Errorf("error %v, want ErrNotLeader", err)
			}
		}
	})
}

// All writers have seen the same version of an instance. With the state machine of package fsm, one of them succeeds.
func TestOneOfConcurrentWritesWithTheSameIfMatchSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		machine := fsm.NewMachine(store.NewState(), func() string { return "cluster" })
		var mu sync.Mutex
		index := uint64(0)
		supported := func() int { return 1 }
		b := newEntryBatcher(machine, "leader", supported, 1<<30, func(_ context.Context, entry []byte) (any, error) {
			time.Sleep(time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			index++
			return machine.Apply(&raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: entry}), nil
		})
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { b.run(ctx) })

		register := func(port int, seen uint64) (any, error) {
			i := registry.Instance{Service: "orders", ID: "i1", Address: "10.0.0.1", Port: port}
			op := operation.Register{Instance: i.Normalize(), If: operation.Precondition{Match: seen}}
			w := fsm.Write{Operations: []operation.Operation{op}}
			return b.propose(t.Context(), EncodedCommand{Data: w.Encode(), Keys: w.Keys(), Version: w.MinVersion()})
		}
		created, err := register(1000, 0)
		if err != nil {
			t.Fatal(err)
		}
		var writers sync.WaitGroup
		var succeeded atomic.Int32
		for n := range 20 {
			writers.Go(func() {
				switch _, err := register(1001+n, created.(fsm.Result).Index); {
				case err == nil:
					succeeded.Add(1)
				case !errors.Is(err, registry.ErrPreconditionFailed) || fault.IndexOf(err) == 0:
					t.Errorf("got %v, want ErrPreconditionFailed with an index", err)
				}
			})
		}
		writers.Wait()
		if n := succeeded.Load(); n != 1 {
			t.Errorf("%d of 20 writes succeeded, want 1", n)
		}
		stop()
		running.Wait()
	})
}

func TestQueueIsLimitedInBytesAndKeepsRoomForSmallCommands(t *testing.T) {
	t.Parallel()
	b := new(batchLog).newBatcher() // 1 MiB
	large := EncodedCommand{Data: make([]byte, 256<<10)}
	refused := b.enqueue(large, large, large, large, commandOf("small"))[3]
	if len(b.queue) != 4 || len(refused.done) != 1 || b.refusals.Load() != 1 {
		t.Fatalf("%d commands are queued and %d refused, want all but the fourth", len(b.queue), b.refusals.Load())
	}
	if err := (<-refused.done).err; !errors.Is(err, fault.ErrOverloaded) || fault.IsUnknown(err) {
		t.Errorf("error %v, want ErrOverloaded with a known outcome", err)
	}
	b.next()
	b.next()
	if len(b.enqueue(large)[0].done) != 0 {
		t.Error("a command is refused after others have left the queue, want room for it")
	}
}
