package catalog

import (
	"iter"

	"github.com/tidwall/btree"
)

// treeDegree keeps the nodes of a tree small, because a change copies all nodes on its path.
const treeDegree = 8

// tree is a sorted map. Readers take no lock, so the tree of a [State] or a [Service] must never change: change a [clone].
type tree[V any] = btree.Map[string, V]

func newTree[V any]() *tree[V] { return btree.NewMap[string, V](treeDegree) }

// clone returns a tree that shares its nodes with t until it changes them. It takes constant time, and only reads t.
func clone[V any](t *tree[V]) *tree[V] {
	header := *t // Copy writes to its receiver.
	return header.Copy()
}

func values[V any](t *tree[V]) iter.Seq[V] {
	return func(yield func(V) bool) {
		t.Scan(func(_ string, v V) bool { return yield(v) })
	}
}
