package store

import (
	"cmp"
	"iter"
)

// Merge pairs the items of two sequences that are sorted by key. If an item is missing on one side, it has the zero value.
func Merge[A, B any, K cmp.Ordered](old []A, next iter.Seq[B], oldKey func(A) K, nextKey func(B) K) iter.Seq2[A, B] {
	return func(yield func(A, B) bool) {
		var noA A
		var noB B
		for n := range next {
			for len(old) > 0 && oldKey(old[0]) < nextKey(n) {
				if !yield(old[0], noB) {
					return
				}
				old = old[1:]
			}
			o := noA
			if len(old) > 0 && oldKey(old[0]) == nextKey(n) {
				o, old = old[0], old[1:]
			}
			if !yield(o, n) {
				return
			}
		}
		for _, o := range old {
			if !yield(o, noB) {
				return
			}
		}
	}
}
