package history

import (
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/registry/sitecopy"
)

// Index appends records to the newest [History], and maintains the lookup tables that queries and
// retention need. Call [Index.Reset] before any other method.
//
// One goroutine may record while any number of others query. The tables always describe the newest
// history, but a reader may still hold an older one. So a query must expect sequence numbers that
// are missing from its history.
//
// The tables influence what is recorded. Everything except counts and losses must therefore be
// derivable from the history alone, or a node that has loaded a snapshot would diverge from the
// others.
type Index struct {
	counts [NumConditions][NumCauses]atomic.Uint64 // see [Index.Count]

	mu         sync.Mutex
	byInstance instanceLists            // of the budgets that are limited by instance
	byService  [numBudgets]serviceLists // of the other budgets
	full       map[instanceKey]struct{} // instances that have reached MaxTransitionsPerInstance
	known      knownVersions
	losses     losses
	totals     [numBudgets]struct {
		bytes  int
		oldest uint64 // no record of the budget has a lower number
	}
}

// instanceKey names an instance. With an empty ID, it stands for the policy of the service.
type instanceKey struct{ service, id string }

func instanceOf(r Record) instanceKey {
	key := instanceKey{service: r.Head().Service}
	if t, ok := r.(*Transition); ok {
		key.id = t.ID
	}
	return key
}

// Reset rebuilds the index from a history, which becomes the newest one.
func (x *Index) Reset(history History) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byInstance = newInstanceLists()
	for b := range numBudgets {
		x.byService[b] = serviceLists{}
	}
	x.full = map[instanceKey]struct{}{}
	x.known = knownVersions{services: map[string]int{}, versions: map[serviceVersion]int{}}
	x.losses = losses{}
	clear(x.totals[:])
	for number, r := range history.Since(0) {
		x.add(r, number)
		x.totals[r.budget()].bytes += sizeOf(r)
	}
}

// add adds a record to its list, and returns the list. Unlike [Index.remove], it leaves x.totals to
// the caller, which must count the record earlier in order to make room for it.
func (x *Index) add(r Record, number uint64) []uint64 {
	x.known.count(r, 1)
	x.losses.add(r)
	b := r.budget()
	if b.isLimitedByService() {
		return x.byService[b].add(r.Head().Service, number)
	}
	key := listOf(r)
	numbers := append(x.byInstance.get(key), number)
	x.byInstance.set(key, numbers)
	if b == budgetConditions && len(numbers) == MaxTransitionsPerInstance {
		x.full[instanceOf(r)] = struct{}{}
	}
	return numbers
}

// remove removes a record from both the index and the history.
func (x *Index) remove(history History, number uint64) History {
	r := history.At(number)
	x.known.count(r, -1)
	x.losses.remove(r)
	b := r.budget()
	x.totals[b].bytes -= sizeOf(r)
	if b.isLimitedByService() {
		x.byService[b].remove(r.Head().Service, number)
		return history.Remove(number)
	}

	key := listOf(r)
	numbers := without(x.byInstance.get(key), number)
	x.byInstance.set(key, numbers)
	if b == budgetConditions && len(numbers) < MaxTransitionsPerInstance {
		delete(x.full, instanceOf(r))
	}
	return history.Remove(number)
}

// latest returns the latest record of a service in a budget that is limited by service, or nil.
func (x *Index) latest(history History, b budget, service string) Record {
	for _, number := range slices.Backward(x.byService[b][service]) {
		// The reader's history may be older than the index; see [Index.OfInstance].
		if r := history.At(number); r != nil && r.Head().Service == service {
			return r
		}
	}
	return nil
}

// transitionAt returns the record with a number, or nil unless it is a transition.
func transitionAt(history History, number uint64) *Transition {
	t, _ := history.At(number).(*Transition)
	return t
}

// knownVersions counts the records that show which services and versions have run at this site.
type knownVersions struct {
	services map[string]int         // counts transitions
	versions map[serviceVersion]int // counts transitions and rollout changes
}

type serviceVersion struct{ service, version string }

// count updates the counts for a record that was added (delta 1) or removed (delta -1).
func (k knownVersions) count(r Record, delta int) {
	switch r := r.(type) {
	case *Transition:
		ranHere := r.budget() != budgetFailedStarts && sitecopy.Site(r.ID) == ""
		if ranHere {
			addToCount(k.services, r.Service, delta)
			addToCount(k.versions, serviceVersion{service: r.Service, version: r.Version}, delta)
		}
	case *RolloutChange:
		addToCount(k.versions, serviceVersion{service: r.Service, version: r.Version}, delta)
	}
}

func addToCount[K comparable](counts map[K]int, key K, delta int) {
	counts[key] += delta
	if delta < 0 && counts[key] == 0 {
		delete(counts, key)
	}
}

func (k knownVersions) hasInstances(service string) bool { return k.services[service] > 0 }

// isNewVersion returns the value of [Cause.NewVersion] for a registration that is not counted yet.
func (k knownVersions) isNewVersion(t *Transition) bool {
	if t.Version == "" || sitecopy.Site(t.ID) != "" {
		return false
	}
	return k.hasInstances(t.Service) && k.versions[serviceVersion{service: t.Service, version: t.Version}] == 0
}

// without removes a number from a sorted list that has it.
func without(numbers []uint64, number uint64) []uint64 {
	n, _ := slices.BinarySearch(numbers, number)
	return slices.Delete(numbers, n, n+1)
}

// serviceLists holds the numbers of the records of one budget by service, the oldest first.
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

// longest returns the longest list. A tie goes to the list with the oldest record, so that the
// result does not depend on the order of the map.
func (l serviceLists) longest() (longest []uint64) {
	for _, numbers := range l {
		winsTie := len(numbers) == len(longest) && numbers[0] < longest[0]
		if len(numbers) > len(longest) || winsTie {
			longest = numbers
		}
	}
	return longest
}

// instanceLists holds the numbers of the records of each instance and budget, the oldest first.
type instanceLists struct {
	// single has the lists with one number, which most lists are. Such a map is smaller, and has no
	// pointers that the garbage collector must follow.
	single  map[listKey]uint64
	several map[listKey][]uint64
}

// listKey is the first half of a SHA-256, which needs less memory than the names of an instance.
type listKey [16]byte

func listOf(r Record) listKey { return instanceOf(r).list(r.budget()) }

func (i instanceKey) list(of budget) listKey {
	b := append(make([]byte, 0, 256), byte(of))
	b = append(b, i.service...)
	b = append(b, 0)
	b = append(b, i.id...)
	sum := sha256.Sum256(b)
	return listKey(sum[:])
}

func newInstanceLists() instanceLists {
	return instanceLists{single: map[listKey]uint64{}, several: map[listKey][]uint64{}}
}

func (l instanceLists) get(key listKey) []uint64 {
	if number, ok := l.single[key]; ok {
		return []uint64{number}
	}
	return l.several[key]
}

func (l instanceLists) set(key listKey, numbers []uint64) {
	delete(l.single, key)
	delete(l.several, key)
	switch {
	case len(numbers) == 1:
		l.single[key] = numbers[0]
	case len(numbers) > 1:
		l.several[key] = numbers
	}
}
