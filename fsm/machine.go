package fsm

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// Machine applies the log to the state and shows the state to readers. Raft calls ApplyBatch, Snapshot and Restore, one at a
// time. All other methods are safe for concurrent use.
type Machine struct {
	clusterID func() string
	decoders  decoders
	catalog   *catalog.Catalog
	observer  Observer
	retention time.Duration // of maintenances
	loaded    uint64        // index of the checkpoint
	failed    chan error
	hashes    hashRing

	current atomic.Pointer[store.State] // the newest state; see [Machine.State]
	stopped atomic.Pointer[error]       // why no more entries are applied

	mu        sync.Mutex                          // held while the state changes
	lastEntry uint64                              // the newest entry that Raft has passed since the start
	records   map[string]*codec.IdempotencyRecord // those of the state, by key
	history   historyIndex

	transitions [operation.NumConditions][operation.NumRules]atomic.Uint64 // see [Machine.TransitionCount]
}

// NewMachine returns a machine with the state of a checkpoint. Raft replays the log from its own snapshot on, and the
// machine skips the entries that the state contains. The cluster ID may not be known yet; snapshots and checkpoints contain
// it.
func NewMachine(state store.State, clusterID func() string) *Machine {
	m := &Machine{
		clusterID: clusterID, catalog: catalog.New(state.Registry), observer: noObserver{}, loaded: state.Index,
		decoders: operations(), failed: make(chan error, 1),
	}
	m.setState(&state)
	m.hashes.reset(state.Index, state.Hash)
	return m
}

// setState replaces the whole state, without telling the readers.
func (m *Machine) setState(next *store.State) {
	m.current.Store(next)
	m.records = recordsByKey(next.Idempotency)
	m.history.reset(next.History)
}

// Catalog returns the state that readers see.
func (m *Machine) Catalog() *catalog.Catalog { return m.catalog }

// Applied returns the index of the last entry whose effect readers can see.
func (m *Machine) Applied() uint64 { return m.catalog.State().Index() }

// WaitForIndex waits until readers can see the effect of the entry with an index. It returns an error if ctx ends before.
func (m *Machine) WaitForIndex(ctx context.Context, index uint64) error {
	return m.catalog.WaitForIndex(ctx, index)
}

// State returns the newest state with everything that a checkpoint contains.
func (m *Machine) State() store.State {
	s := *m.current.Load()
	s.ClusterID = m.clusterID()
	return s
}

// HashAt returns the hash of the state after an entry, if the machine is healthy and still has the hash.
func (m *Machine) HashAt(index uint64) (codec.Hash, bool) {
	hash, ok := m.hashes.get(index)
	return hash, ok && m.Healthy() == nil
}

// Observer is notified of all changes of the state, in order. The machine calls it before the writers get their results, and
// waits for it. Only one goroutine at a time calls it.
type Observer interface {
	// Applied is called after entries were applied. The changes include those that watchers don't see.
	Applied(changes iter.Seq[operation.Change])

	// Replaced is called after the whole state was replaced by a snapshot.
	Replaced(state *catalog.State)
}

type noObserver struct{}

func (noObserver) Applied(iter.Seq[operation.Change]) {}
func (noObserver) Replaced(*catalog.State)            {}

// Observe sets the observer. Call it before Raft starts.
func (m *Machine) Observe(o Observer) { m.observer = o }

// SetMaintenanceRetention sets how long the maintenance of a deregistered instance is retained while this node leads. The
// log entries contain the value, so nodes with different settings have the same state. Call it before Raft starts.
func (m *Machine) SetMaintenanceRetention(d time.Duration) { m.retention = d }

// Healthy returns an error if the state must not be used any more, because [Machine.Stop] was called or an entry can't be
// read.
func (m *Machine) Healthy() error {
	if err := m.stopped.Load(); err != nil {
		return *err
	}
	return nil
}

// Stop stops the machine for good, because its state is corrupted. It applies no more entries, and writes no more snapshots
// and checkpoints. The caller must end the process.
func (m *Machine) Stop(reason error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopped.CompareAndSwap(nil, &reason)
}

// Failed returns a channel that receives an error if the machine can't follow the log any more. The process must end then.
func (m *Machine) Failed() <-chan error { return m.failed }

func (m *Machine) fail(err error) {
	m.stopped.CompareAndSwap(nil, &err)
	select {
	case m.failed <- err:
	default:
	}
}

// Apply applies one entry; see [Machine.ApplyBatch].
func (m *Machine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies committed entries and then publishes the state. The commit of a restore is published by itself. The
// response to an entry is an []any with a result for each operation: a [Result] or an error.
// [fault.IndexOf] returns the index at which the error was decided. The response is nil if the entry was not applied.
func (m *Machine) ApplyBatch(entries []*raft.Log) []any {
	m.mu.Lock()
	defer m.mu.Unlock()
	responses := make([]any, len(entries))
	t := m.newTxn()
	for i, entry := range entries {
		m.lastEntry = max(m.lastEntry, entry.Index)
		if m.Healthy() != nil || entry.Type != raft.LogCommand || entry.Index <= t.state.Index {
			continue
		}
		e, err := m.decoders.entry(entry)
		if err != nil {
			m.fail(fmt.Errorf("entry %d: %w", entry.Index, err))
			continue
		}
		if t.replaced || slices.ContainsFunc(e.operations, commitsRestore) {
			t.publish()
			t = m.newTxn()
		}
		responses[i] = t.apply(e)
		m.hashes.add(entry.Index, t.hash())
	}
	t.publish() // Also after an unreadable entry: the writers of the entries before it get their results.
	return responses
}

// replace publishes a state that is not derived from the current one.
func (m *Machine) replace(next *store.State) {
	before := m.current.Load()
	m.setState(next)
	m.catalog.Publish(next.Registry, serviceNames(before.Registry, next.Registry))
	m.observer.Replaced(next.Registry)
}

// serviceNames returns the names of all services in two states.
func serviceNames(a, b *catalog.State) []string {
	names := map[string]bool{}
	for _, state := range []*catalog.State{a, b} {
		for service := range state.Services() {
			names[service.Name()] = true
		}
	}
	return slices.Collect(maps.Keys(names))
}

// txn applies entries to a copy of the state, until it is published. It must be published, because the indexes in the
// machine change with each entry.
type txn struct {
	machine  *Machine
	state    store.State // without the changes in registry; its hash covers the registry and the staged restore only
	registry *catalog.Txn
	entry    *logEntry // that is being applied
	replaced bool      // a restore has replaced the state
	counted  int       // the changes that are in the hash and the history
}

func (m *Machine) newTxn() *txn {
	t := &txn{machine: m, state: *m.current.Load()}
	t.registry = t.state.Registry.Txn()
	t.state.Hash.RemoveAll(t.state.Idempotency.Hash())
	t.state.Hash.RemoveAll(t.state.History.Hash())
	t.state.Hash.RemoveAll(t.state.Events.Hash())
	return t
}

// hash returns the hash of the whole state.
func (t *txn) hash() codec.Hash {
	hash := t.state.Hash
	hash.AddAll(t.state.Idempotency.Hash())
	hash.AddAll(t.state.History.Hash())
	hash.AddAll(t.state.Events.Hash())
	return hash
}

// apply applies the operations of an entry and returns a [Result] or an error for each.
func (t *txn) apply(e *logEntry) []any {
	t.entry = e
	t.registry.SetIndex(e.index)
	t.registry.SetTime(e.proposedAt)
	t.registry.SetMaintenanceRetention(e.retention)
	t.state.Index, t.state.Term, t.state.Commands = e.index, e.term, max(t.state.Commands, e.version)
	responses := make([]any, len(e.operations))
	for n, op := range e.operations {
		result, err := op.apply(t)
		result.Index = cmp.Or(result.Index, e.index)
		if err != nil {
			responses[n] = fault.AtIndex(err, result.Index)
		} else {
			responses[n] = result
		}
	}
	return responses
}

// recordChanges adds the newest changes of instances to the hash and the history.
func (t *txn) recordChanges(by codec.Client) {
	t.machine.history.mu.Lock()
	defer t.machine.history.mu.Unlock()
	for change := range t.registry.ChangesFrom(t.counted) {
		if change.Old != nil {
			t.state.Hash.Remove(change.Old)
		}
		if change.New != nil {
			t.state.Hash.Add(change.New)
		}
		t.state.History = t.machine.recordTransition(t.state.History, t.entry, by, change)
		t.counted++
	}
	added, removed := t.registry.TakeRetainedChanges()
	t.state.Hash.AddAll(codec.RetainedHash(added))
	t.state.Hash.RemoveAll(codec.RetainedHash(removed))
}

// publish shows the new state to readers.
func (t *txn) publish() {
	m := t.machine
	if t.state.Index == m.current.Load().Index {
		return
	}
	next := t.state
	next.Hash, next.Registry = t.hash(), t.registry.Commit()
	if t.replaced {
		m.replace(&next)
		return
	}
	m.current.Store(&next)
	m.catalog.Publish(next.Registry, t.registry.Changed())
	m.observer.Applied(t.registry.ChangesFrom(0))
}

// keptHashes is the number of entries for which a machine knows the hash of the state. Nodes compare their states at an
// index that one of them has just applied. At a few thousand entries per second, the others have about a second to answer.
const keptHashes = 4096

// hashRing has the hashes of the state after the last entries. It has one for each entry, not for each batch, because the
// nodes get the entries in different batches.
type hashRing struct {
	mu   sync.Mutex
	ring [keptHashes]hashAt
	next int // the position of the next hash
	len  int
}

type hashAt struct {
	index uint64
	hash  codec.Hash
}

// add adds the hash after an entry. The index must be higher than all before.
func (r *hashRing) add(index uint64, hash codec.Hash) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ring[r.next] = hashAt{index, hash}
	r.next = (r.next + 1) % keptHashes
	r.len = min(r.len+1, keptHashes)
}

// reset forgets all hashes and adds one.
func (r *hashRing) reset(index uint64, hash codec.Hash) {
	r.mu.Lock()
	r.next, r.len = 0, 0
	r.mu.Unlock()
	r.add(index, hash)
}

func (r *hashRing) get(index uint64) (codec.Hash, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := func(n int) hashAt { return r.ring[(r.next-r.len+n+keptHashes)%keptHashes] } // 0 is the oldest
	n := sort.Search(r.len, func(n int) bool { return at(n).index >= index })
	if n == r.len || at(n).index != index {
		return codec.Hash{}, false
	}
	return at(n).hash, true
}
