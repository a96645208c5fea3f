// Package sortedmap provides a copy-on-write map with sorted keys, backed by a B-tree.
package sortedmap

import "github.com/tidwall/btree"

// Map maps strings to values. It is safe for concurrent reads, which include Clone. To modify a map
// that has readers or that has been cloned, modify a clone of it.
//
// Map is an interface to keep builds fast. Go compiles the methods of a generic type again in each
// package that can reach it through an import, even by way of unexported fields. Behind an
// interface, the B-tree is compiled only in the packages that call [New]. In return, the variables
// that a yield function captures escape to the heap.
type Map[V any] interface {
	// Len returns the number of entries.
	Len() int

	// Get returns the value of a key, and whether the key exists.
	Get(key string) (V, bool)

	// Max returns the entry with the greatest key, or false if the map is empty.
	Max() (string, V, bool)

	// Keys returns the keys in ascending order, in a new slice.
	Keys() []string

	// Values returns the values in ascending order of their keys, in a new slice.
	Values() []V

	// Scan yields the entries in ascending order of their keys.
	Scan(yield func(key string, value V) bool)

	// ScanValues is like Scan, but yields only the values.
	ScanValues(yield func(V) bool)

	// Ascend is like Scan, but skips the keys that are less than from.
	Ascend(from string, yield func(key string, value V) bool)

	// Set adds or replaces an entry, and returns its previous value.
	Set(key string, value V) (old V, existed bool)

	// Delete removes an entry, and returns its value.
	Delete(key string) (old V, existed bool)

	// Clone returns a copy in constant time. The copy shares each node of the tree with the
	// original until it modifies that node. The original must not be modified afterwards, because
	// that would also change the copy.
	Clone() Map[V]
}

// degree keeps the nodes of the tree small, because a change copies all nodes on its path.
const degree = 8

// New returns an empty map.
func New[V any]() Map[V] { return tree[V]{btree.NewMap[string, V](degree)} }

type tree[V any] struct{ *btree.Map[string, V] }

func (t tree[V]) ScanValues(yield func(V) bool) {
	t.Scan(func(_ string, value V) bool { return yield(value) })
}

func (t tree[V]) Clone() Map[V] {
	header := *t.Map // Copy writes to its receiver, which would race with readers.
	return tree[V]{header.Copy()}
}
