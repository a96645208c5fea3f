package fsm

import (
	"cmp"
	"slices"
	"sync"

	"github.com/musterhq/muster/store/codec"
)

// HashAt returns the hash of the state after an entry, if the machine is healthy and still has the
// hash.
func (m *Machine) HashAt(index uint64) (codec.Hash, bool) {
	hash, ok := m.hashes.get(index)
	return hash, ok && m.Healthy() == nil
}

// hash returns the hash of the state after the entries that were applied so far.
func (t *txn) hash() codec.Hash {
	hash := t.state.Hash()
	hash.AddAll(t.registry.HashChange())
	return hash
}

// keptHashes is the number of entries for which a machine knows the hash of the state. Nodes
// compare their states at an index that one of them has just applied. At a few thousand entries per
// second, the other nodes have about a second to respond.
const keptHashes = 4096

// recentHashes has the hashes of the state after the last entries. It has one for each entry, not
// for each batch, because the nodes get the entries in different batches.
type recentHashes struct {
	mu     sync.Mutex
	hashes []hashAt // the oldest first
}

type hashAt struct {
	index uint64
	hash  codec.Hash
}

// add adds the hash after an entry. The index must be higher than all before.
func (r *recentHashes) add(index uint64, hash codec.Hash) {
	r.mu.Lock()
	defer r.mu.Unlock()
	excess := max(0, len(r.hashes)+1-keptHashes)
	r.hashes = append(r.hashes[excess:], hashAt{index: index, hash: hash})
}

// reset forgets all hashes and adds one.
func (r *recentHashes) reset(index uint64, hash codec.Hash) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hashes = []hashAt{{index: index, hash: hash}}
}

func (r *recentHashes) get(index uint64) (codec.Hash, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, found := slices.BinarySearchFunc(r.hashes, index, func(h hashAt, index uint64) int {
		return cmp.Compare(h.index, index)
	})
	if !found {
		return codec.Hash{}, false
	}
	return r.hashes[n].hash, true
}
