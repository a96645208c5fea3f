// Package roster carries the instances of a service from the client's cache to its load balancers,
// so that a change costs little more in a large service than in a small one.
//
// Each step passes on an immutable [List], whose versions share the instances that have not
// changed. The next step compares the pointers with those of the last version that it has seen, and
// reads only the instances that differ. So it can skip versions, and its first version is no
// special case: it follows the empty list.
package roster

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// List holds instances of one service, sorted by their IDs, which are unique. Neither the list nor
// its instances may be modified.
type List []*registry.Instance

// ListOf returns a list of instances that are in any order.
// Of several instances with one ID, the first counts. It keeps the slice.
func ListOf(instances []*registry.Instance) List {
	slices.SortStableFunc(instances, func(a, b *registry.Instance) int { return strings.Compare(a.ID, b.ID) })
	return slices.CompactFunc(instances, func(a, b *registry.Instance) bool { return a.ID == b.ID })
}

func idOf(i *registry.Instance) string { return i.ID }

// Find returns the instance with an ID, or nil.
func (l List) Find(id string) *registry.Instance {
	if n, found := search(l, id, idOf); found {
		return l[n]
	}
	return nil
}

// With returns the result of [Replace] for the list.
func (l List) With(removed []string, added []*registry.Instance) List {
	return Replace(l, removed, added, idOf)
}

// Replace returns a list that is sorted by ID without the removed IDs, and with the added elements,
// which replace those with the same ID. It modifies none of its arguments.
func Replace[T any](list []T, removed []string, added []T, idOf func(T) string) []T {
	if len(removed)+len(added) == 0 {
		return list
	}
	replacements := make(map[string][]T, len(added)) // each has one element or none
	for _, id := range removed {
		replacements[id] = nil
	}
	for n, element := range added {
		replacements[idOf(element)] = added[n : n+1]
	}
	result := make([]T, 0, len(list)+len(added))
	for _, id := range slices.Sorted(maps.Keys(replacements)) {
		n, found := search(list, id, idOf)
		result = append(result, list[:n]...)
		result = append(result, replacements[id]...)
		if found {
			n++
		}
		list = list[n:]
	}
	return append(result, list...)
}

func search[T any](list []T, id string, idOf func(T) string) (n int, found bool) {
	return slices.BinarySearchFunc(list, id, func(e T, id string) int { return strings.Compare(idOf(e), id) })
}

// Change is the difference between two versions of a list at one ID.
type Change struct {
	ID  string
	Old *registry.Instance // nil if the instance was added
	New *registry.Instance // nil if the instance was removed
}

// Since returns the changes that lead from an older list to l, sorted by ID. An instance has
// changed if its pointer has.
func (l List) Since(old List) (changes []Change) {
	for {
		shared := sharedPrefix(old, l)
		old, l = old[shared:], l[shared:]
		if len(old)+len(l) == 0 {
			return changes
		}
		change := Change{ID: lowestID(old, l)}
		change.Old, old = old.cut(change.ID)
		change.New, l = l.cut(change.ID)
		changes = append(changes, change)
	}
}

func sharedPrefix(a, b List) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// lowestID returns the lowest ID in two lists, of which one can be empty.
func lowestID(a, b List) string {
	switch {
	case len(a) == 0:
		return b[0].ID
	case len(b) == 0:
		return a[0].ID
	default:
		return min(a[0].ID, b[0].ID)
	}
}

// cut splits off the first instance if it has an ID.
func (l List) cut(id string) (first *registry.Instance, rest List) {
	if len(l) == 0 || l[0].ID != id {
		return nil, l
	}
	return l[0], l[1:]
}

// Subset follows the instances of a list that meet a condition. The zero value is ready to use.
// It is not safe for concurrent use.
type Subset struct{ whole, matching List }

// Of returns the instances of a list that match. It tests only those that have changed since the
// last call, so the condition must always be the same.
func (s *Subset) Of(whole List, matches func(*registry.Instance) bool) List {
	var removed []string
	var added []*registry.Instance
	for _, c := range whole.Since(s.whole) {
		if c.New != nil && matches(c.New) {
			added = append(added, c.New)
		} else {
			removed = append(removed, c.ID)
		}
	}
	s.whole = whole
	s.matching = s.matching.With(removed, added)
	return s.matching
}
