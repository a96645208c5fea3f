package history

import (
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"
)

// Index finds the transitions of an instance in the newest [History], and the transitions that
// exceed a limit. Readers may not see that history yet. Call Reset first. One goroutine may record
// while any number of others query.
type Index struct {
	counts [NumConditions][NumRules]atomic.Uint64

	mu        sync.Mutex
	lists     lists                    // of the kinds that are limited by instance
	byService [numKinds]serviceLists   // of the other kinds
	full      map[instanceKey]struct{} // instances with MaxTransitionsPerInstance or more, which may have lost some
	totals    [numKinds]struct {
		bytes  int
		oldest uint64 // no transition of the kind has a lower number
	}
}

type instanceKey struct{ service, id string }

// Reset makes a history the newest one.
func (x *Index) Reset(history History) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.lists = newLists()
	x.byService = [numKinds]serviceLists{kindRollout: {}, kindIncident: {}}
	x.full = map[instanceKey]struct{}{}
	clear(x.totals[:])
	for number, t := range history.Since(0) {
		x.add(t, number)
		x.totals[kindOf(t, t.Cause)].bytes += sizeOf(t, t.Cause)
	}
}

// add adds a transition to its list, and returns the list.
func (x *Index) add(t *Transition, number uint64) []uint64 {
	k := kindOf(t, t.Cause)
	if k.isLimitedByService() {
		return x.byService[k].add(t.Service, number)
	}
	key := listOf(t.Service, t.ID, k)
	numbers := append(x.lists.get(key), number)
	x.lists.set(key, numbers)
	if k == kindCondition && len(numbers) == MaxTransitionsPerInstance {
		x.full[instanceKey{service: t.Service, id: t.ID}] = struct{}{}
	}
	return numbers
}

func (x *Index) remove(history History, number uint64) History {
	t := history.At(number)
	k := kindOf(t, t.Cause)
	x.totals[k].bytes -= sizeOf(t, t.Cause)
	if k.isLimitedByService() {
		x.byService[k].remove(t.Service, number)
		return history.Remove(number)
	}

	key := listOf(t.Service, t.ID, k)
	numbers := without(x.lists.get(key), number)
	x.lists.set(key, numbers)
	if k == kindCondition && len(numbers) < MaxTransitionsPerInstance {
		delete(x.full, instanceKey{service: t.Service, id: t.ID})
	}
	return history.Remove(number)
}

// without removes a number from a sorted list that has it.
func without(numbers []uint64, number uint64) []uint64 {
	n, _ := slices.BinarySearch(numbers, number)
	return slices.Delete(numbers, n, n+1)
}

// serviceLists holds the numbers of the transitions of one kind by service, the oldest first.
// No list is empty.
type serviceLists map[string][]uint64

func (l serviceLists) add(service string, number uint64) []uint64 {
	l[service] = append(l[service], number)
	return l[service]
}

func (l serviceLists) remove(service string, number uint64) {
	l[service] = without(l[service], number)
	if len(l[service]) == 0 {
		delete(l, service)
	}
}

// longest returns the longest list. Among equals, all nodes choose the one with the oldest number.
func (l serviceLists) longest() (longest []uint64) {
	for _, numbers := range l {
		winsTie := len(numbers) == len(longest) && numbers[0] < longest[0]
		if len(numbers) > len(longest) || winsTie {
			longest = numbers
		}
	}
	return longest
}

// lists holds the numbers of the transitions of each instance and kind, the oldest first.
type lists struct {
	// single has the lists with one number, which most lists are. Such a map is smaller, and has no
	// pointers that the garbage collector must follow.
	single  map[listKey]uint64
	several map[listKey][]uint64
}

// listKey is the first half of a SHA-256, which needs less memory than the names of an instance.
type listKey [16]byte

func listOf(service, id string, k kind) listKey {
	b := append(make([]byte, 0, 256), byte(k))
	b = append(b, service...)
	b = append(b, 0)
	b = append(b, id...)
	sum := sha256.Sum256(b)
	return listKey(sum[:])
}

func newLists() lists {
	return lists{single: map[listKey]uint64{}, several: map[listKey][]uint64{}}
}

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
