package history

import "crypto/sha256"

// lists holds the numbers of the transitions of each instance and kind, the oldest first.
type lists struct {
	single  map[listKey]uint64 // Most lists have one number. This map is smaller, and the garbage collector does not read it.
	several map[listKey][]uint64
}

// listKey is the first half of a SHA-256, which needs less memory than the names of an instance.
type listKey [16]byte

func listOf(service, id string, k kind) listKey {
	b := append(append(make([]byte, 0, 256), byte(k)), service...)
	sum := sha256.Sum256(append(append(b, 0), id...))
	return listKey(sum[:])
}

func newLists() lists { return lists{map[listKey]uint64{}, map[listKey][]uint64{}} }

func (l lists) get(key listKey) []uint64 {
	if number, ok := l.single[key]; ok {
		return []uint64{number}
	}
	return l.several[key]
}

func (l lists) set(key listKey, numbers []uint64) {
	delete(l.single, key)
	delete(l.several, key)
	switch {
	case len(numbers) == 1:
		l.single[key] = numbers[0]
	case len(numbers) > 1:
		l.several[key] = numbers
	}
}
