package fsm

import (
	"testing"

	"pgregory.net/rapid"
)

func TestStateHashesDoNotDependOnBatches(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		one, other := newMachine(), newMachine()
		applyInBatches(t, one, entries)
		applyInBatches(t, other, entries)
		for _, entry := range entries {
			a, known := one.HashAt(entry.Index)
			b, ok := other.HashAt(entry.Index)
			if !known || !ok || a != b {
				t.Fatalf("the hashes after entry %d: %s (%v) and %s (%v); want equal ones", entry.Index,
					a, known, b, ok)
			}
		}
		if _, ok := one.HashAt(entries[len(entries)-1].Index + 1); ok {
			t.Fatal("there is a hash for an entry that was not applied")
		}
	})
}

func TestOldestStateHashesAreForgotten(t *testing.T) {
	var h recentHashes
	for index := uint64(2); index <= 3*keptHashes; index += 2 {
		h.add(index, [32]byte{byte(index)})
	}
	for _, index := range []uint64{keptHashes + 2, 2*keptHashes + 2, 3 * keptHashes} {
		if hash, ok := h.get(index); !ok || hash[0] != byte(index) {
			t.Errorf("the hash after entry %d: %v, %v; want the one that was added", index, hash, ok)
		}
	}
	for _, index := range []uint64{2, keptHashes, keptHashes + 3, 3*keptHashes + 2} {
		if _, ok := h.get(index); ok {
			t.Errorf("there is a hash after entry %d", index)
		}
	}
}
