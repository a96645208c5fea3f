package fsm

import (
	"sort"
	"sync"

	"github.com/musterhq/muster/internal/codec"
)

// HashAt returns the hash of the state after an entry, if the machine is healthy and still has the hash.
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
