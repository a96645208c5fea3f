package simulation

import (
	"bytes"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

// invariants checks the rules of Raft at the moment when a node could break them. It is safe for concurrent use.
type invariants struct {
	fail func(format string, args ...any)

	mu          sync.Mutex
	leaders     map[uint64]*node      // by term
	applied     map[uint64]*raft.Log  // by index
	hashes      map[uint64]codec.Hash // of the state, by index
	termChanges map[*node]chan struct{}
}

func newInvariants(fail func(format string, args ...any)) *invariants {
	return &invariants{
		fail: fail, leaders: map[uint64]*node{}, applied: map[uint64]*raft.Log{}, hashes: map[uint64]codec.Hash{},
		termChanges: map[*node]chan struct{}{},
	}
}

// checkLeader checks that a term has at most one leader.
func (v *invariants) checkLeader(n *node, term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if other := v.leaders[term]; other != nil && other != n {
		v.fail("two leaders in term %d: %s and %s", term, other.config.Self.Name, n.config.Self.Name)
	}
	v.leaders[term] = n
}

// checkTerm checks that the term on the disk of a node never falls.
func (v *invariants) checkTerm(n *node, previous, term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if term < previous {
		v.fail("the term of %s falls from %d to %d", n.config.Self.Name, previous, term)
	}
	if changed := v.termChanges[n]; changed != nil && term != previous {
		close(changed)
		delete(v.termChanges, n)
	}
}

// termChange returns a channel that is closed when a node has stored another term.
func (v *invariants) termChange(n *node) <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.termChanges[n] == nil {
		v.termChanges[n] = make(chan struct{})
	}
	return v.termChanges[n]
}

// checkApplied checks that no two nodes apply different entries at one index.
func (v *invariants) checkApplied(p *process, entry *raft.Log) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if other := v.applied[entry.Index]; other != nil &&
		(other.Term != entry.Term || !bytes.Equal(other.Data, entry.Data)) {
		v.fail("different entries at index %d: %s applies one of term %d, and another node has applied one of term %d",
			entry.Index, p.on.config.Self.Name, entry.Term, other.Term)
	}
	v.applied[entry.Index] = entry

	// A new leader begins with entries that the state machine does not get.
	// They replace the uncommitted ones, so checkLog needs them.
	for index := entry.Index - 1; v.applied[index] == nil; index-- {
		var earlier raft.Log
		if p.disk.GetLog(index, &earlier) != nil {
			break
		}
		v.applied[index] = &earlier
	}
}

// checkLog checks that the log of a node has the committed entries, up to the last one that it has applied.
// It may send them to others.
//
// It asks Raft for that index. The state machine has the index of a snapshot earlier, while the log that the snapshot
// replaces is still being deleted. Raft waits for that, and sends no entries meanwhile.
func (v *invariants) checkLog(p *process) {
	if p != nil {
		v.checkLogUpTo(p, p.raft.AppliedIndex())
	}
}

func (v *invariants) checkLogUpTo(p *process, applied uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for index := p.disk.read().first; index <= applied && index > 0; index++ {
		var entry raft.Log
		if committed := v.applied[index]; committed != nil && p.disk.GetLog(index, &entry) == nil &&
			entry.Term != committed.Term {
			v.fail("the log of %s has an entry that was never committed: term %d instead of %d at index %d",
				p.on.config.Self.Name, entry.Term, committed.Term, index)
		}
	}
}

// checkHash compares the state of a node with the state that other nodes had at the same index.
func (v *invariants) checkHash(state store.State) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if hash, ok := v.hashes[state.Index]; ok && hash != state.Hash() {
		v.fail("two nodes have different states at index %d: %s and %s", state.Index, hash, state.Hash())
	}
	v.hashes[state.Index] = state.Hash()
}

// checkedMachine shows the invariants what Raft applies.
type checkedMachine struct {
	raft.BatchingFSM
	process *process
}

func (m checkedMachine) ApplyBatch(entries []*raft.Log) []any {
	for _, entry := range entries {
		m.process.on.simulation.invariants.checkApplied(m.process, entry)
	}
	return m.BatchingFSM.ApplyBatch(entries)
}

// Restore also checks that a snapshot does not replace a newer state.
func (m checkedMachine) Restore(from io.ReadCloser) error {
	n, before := m.process.on, m.process.machine.Applied()
	if err := m.BatchingFSM.Restore(from); err != nil {
		n.simulation.failf("%s can't restore a snapshot: %v", n.config.Self.Name, err)
		return err
	}
	after := m.process.machine.Applied()
	if after < before {
		n.simulation.failf("a snapshot takes the state of %s back from index %d to %d", n.config.Self.Name,
			before, after)
	}
	n.simulation.invariants.checkHash(m.process.machine.State())
	n.simulation.invariants.checkLogUpTo(m.process, after) // now, because the next snapshot would delete a wrong entry
	return nil
}
