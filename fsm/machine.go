package fsm

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// Machine applies the log to the state and shows the state to readers. Raft calls ApplyBatch,
// Snapshot and Restore, one at a time. All other methods are safe for concurrent use.
type Machine struct {
	clusterID func() string
	decoders  decoders
	catalog   *catalog.Catalog
	observers []Observer
	capacity  int           // see [Machine.SetCapacity]
	refusals  atomic.Uint64 // see [Machine.CapacityRefusals]
	loaded    uint64        // the index of the checkpoint with which the machine has started
	failed    chan error
	hashes    recentHashes

	current atomic.Pointer[store.State] // the newest state; see [Machine.State]
	stopped atomic.Pointer[error]       // why no more entries are applied

	mu        sync.Mutex                          // held while the state changes
	lastEntry uint64                              // the newest entry that Raft has passed since the start
	records   map[string]*store.IdempotencyRecord // the idempotency records of the state, by key
	history   history.Index
}

// NewMachine returns a machine with the state of a checkpoint. Raft replays the log from its own
// snapshot on, and the machine skips the entries that the state contains.
//
// Snapshots and checkpoints contain the cluster ID.
// It is passed as a function, because it may not be known yet.
func NewMachine(state store.State, clusterID func() string) *Machine {
	m := &Machine{
		clusterID: clusterID,
		decoders:  commandDecoders(),
		catalog:   catalog.New(state.Registry),
		loaded:    state.Index,
		failed:    make(chan error, 1),
	}
	m.setState(&state)
	m.hashes.reset(state.Index, state.Hash())
	return m
}

// setState replaces the whole state, without telling the readers.
func (m *Machine) setState(next *store.State) {
	m.current.Store(next)
	m.records = recordsByKey(next.Idempotency())
	m.history.Reset(next.History())
}

// Catalog returns the state that readers see.
func (m *Machine) Catalog() *catalog.Catalog { return m.catalog }

// Applied returns the index of the last entry whose effect readers can see.
func (m *Machine) Applied() uint64 { return m.catalog.State().Index() }

// LastApplied returns the index and the term of the last entry that the state includes, or zeros.
func (m *Machine) LastApplied() (index, term uint64) {
	state := m.current.Load()
	return state.Index, state.Term
}

// WaitForIndex waits until readers can see the effect of the entry with an index.
// It returns an error if ctx ends before.
func (m *Machine) WaitForIndex(ctx context.Context, index uint64) error {
	return m.catalog.WaitForIndex(ctx, index)
}

// State returns the newest state with everything that a checkpoint contains.
func (m *Machine) State() store.State {
	s := *m.current.Load()
	s.ClusterID = m.clusterID()
	return s
}

// Observer is notified of all changes of the state, in order. The machine calls it before the
// writers get their results, and waits for it. Only one goroutine at a time calls it.
type Observer interface {
	// Applied is called after entries were applied.
	// The changes include those that watchers don't see.
	Applied(changes iter.Seq[operation.Change])

	// Replaced is called after the whole state was replaced by a snapshot.
	Replaced(state *catalog.State)
}

// Observe adds an observer. Call it before Raft starts.
func (m *Machine) Observe(o Observer) { m.observers = append(m.observers, o) }

// Healthy returns an error if the state must not be used any more, because [Machine.Stop] was
// called or an entry can't be read.
func (m *Machine) Healthy() error {
	if err := m.stopped.Load(); err != nil {
		return *err
	}
	return nil
}

// Stop stops the machine permanently, because its state is corrupted. It applies no more entries,
// and writes no more snapshots and checkpoints. The caller must end the process.
func (m *Machine) Stop(reason error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopped.CompareAndSwap(nil, &reason)
}

// Failed returns a channel that receives an error if the machine can't follow the log any more.
// The process must exit then.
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

// ApplyBatch applies committed entries and then publishes the state. The commit of a restore is
// published separately from the entries before and after it.
//
// The response to an entry is an []any with a result for each command: a [Result] or an error.
// [fault.IndexOf] returns the index at which the error was decided. The response is nil if the
// entry was not applied.
func (m *Machine) ApplyBatch(entries []*raft.Log) []any {
	m.mu.Lock()
	defer m.mu.Unlock()

	responses := make([]any, len(entries))
	t := m.newTxn()
	for i, entry := range entries {
		m.lastEntry = max(m.lastEntry, entry.Index)
		if m.Healthy() != nil {
			continue
		}
		alreadyApplied := entry.Index <= t.state.Index
		if entry.Type != raft.LogCommand || alreadyApplied {
			continue
		}

		e, err := m.decoders.entry(entry)
		if err != nil {
			m.fail(fmt.Errorf("entry %d: %w", entry.Index, err))
			continue
		}

		if t.replaced || slices.ContainsFunc(e.commands, commitsRestore) {
			t.publish()
			t = m.newTxn()
		}
		responses[i] = t.apply(e)
		m.hashes.add(entry.Index, t.hash())
	}

	// Publish even after an unreadable entry, because the writers of the entries before it get
	// their results.
	t.publish()
	return responses
}

// replace publishes a state that is not derived from the current one.
func (m *Machine) replace(next *store.State) {
	var services []string
	for _, state := range []*catalog.State{m.current.Load().Registry, next.Registry} {
		for service := range state.Services() {
			services = append(services, service.Name())
		}
	}
	slices.Sort(services)

	m.setState(next)
	m.catalog.Publish(next.Registry, slices.Compact(services))
	for _, o := range m.observers {
		o.Replaced(next.Registry)
	}
}

// txn applies entries to a copy of the state, until it is published. A txn can't be abandoned,
// because each entry also updates [Machine.records] and [Machine.history], which must match the
// state.
type txn struct {
	machine  *Machine
	state    store.State // state.Registry is outdated until publish; read instances from registry
	registry *catalog.Txn
	entry    *logEntry // the entry that is being applied
	replaced bool      // a restore has replaced the state
	recorded int       // how many of the changes in registry were passed to the history

	// onlyInHistory lists the services that have new history records but no change in the registry,
	// with "" for the cluster. They are published too, to wake up blocking reads of the history.
	onlyInHistory []string
}

func (m *Machine) newTxn() *txn {
	state := m.current.Load()
	return &txn{machine: m, state: *state, registry: state.Registry.Txn()}
}

// apply applies the commands of an entry and returns a [Result] or an error for each.
func (t *txn) apply(e *logEntry) []any {
	t.entry = e
	t.registry.SetIndex(e.index)
	t.registry.SetTime(e.time())
	t.state.Index = e.index
	t.state.Term = e.term
	t.state.Commands = max(t.state.Commands, e.version)

	responses := make([]any, len(e.commands))
	for n, command := range e.commands {
		result, err := command.apply(t)
		result.Index = cmp.Or(result.Index, e.index)
		if err != nil {
			responses[n] = fault.AtIndex(err, result.Index)
		} else {
			responses[n] = result
		}
	}
	return responses
}

// follows reports whether the rules of a command version apply. They do from the first entry with
// that version on, which only a cluster whose nodes all know the rules can write.
//
//nolint:unparam // Each rule names its version.
func (t *txn) follows(version int) bool { return t.state.Commands >= version }

// revision returns the index and the time of the entry that is being applied.
func (t *txn) revision() registry.Revision {
	return registry.Revision{Index: t.entry.index, Time: registry.TimeOf(t.entry.time())}
}

// publish shows the new state to readers.
func (t *txn) publish() {
	m := t.machine
	if t.state.Index == m.current.Load().Index {
		return
	}

	next := t.state
	next.Registry = t.registry.Commit()
	if t.replaced {
		m.replace(&next)
		return
	}
	m.current.Store(&next)
	m.catalog.Publish(next.Registry, append(t.registry.Changed(), t.onlyInHistory...))
	for _, o := range m.observers {
		o.Applied(t.registry.ChangesFrom(0))
	}
}
