package table

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"
	"sort"
)

// pageSize is the number of slots in a page of a ring.
const pageSize = 256

// maxMergedSlots is the number of slots up to which two neighboring pages are merged into one.
const maxMergedSlots = pageSize / 2

// Ring is a persistent list of numbered items. Items are added at the end and can be removed
// anywhere. Numbers start at 0 and are never used again, so a number means the same item on all
// nodes.
//
// A ring is immutable: its methods return a changed copy, which shares most pages with the
// original. It can be read by any number of goroutines, but only one at a time may call Add. The
// zero value is empty.
type Ring[T any] struct {
	pages []*page[T] // in the order of their numbers; only the last one may be empty
	tail  int        // used slots of the last page
	count int
	next  uint64 // number of the next item

	// The first skip slots of the page with the index skipPage have been removed. So items that are
	// removed in order cost no copy of their page, even if older items stay. If skip is 0, skipPage
	// has no meaning.
	skipPage, skip int
}

// page holds consecutive items. Rings may share the last page and see different parts of it.
// All other pages are immutable.
type page[T any] struct {
	filled int // the number of slots that the longest ring that shares the page uses
	slots  [pageSize]slot[T]
}

type slot[T any] struct {
	number uint64
	item   T
}

// Len returns the number of items.
func (r Ring[T]) Len() int { return r.count }

// Next returns the number of the next item that will be added.
func (r Ring[T]) Next() uint64 { return r.next }

// First returns the number of the oldest item, or Next if there are no items.
func (r Ring[T]) First() uint64 {
	if r.count == 0 {
		return r.next
	}
	return r.slots(0)[0].number
}

// Since returns the items with the given number or a higher one, in ascending order.
func (r Ring[T]) Since(number uint64) iter.Seq2[uint64, T] {
	return func(yield func(uint64, T) bool) {
		k, n := r.find(number)
		for ; k < len(r.pages); k++ {
			for _, s := range r.slots(k)[n:] {
				if !yield(s.number, s.item) {
					return
				}
			}
			n = 0
		}
	}
}

// Backward returns all items in descending order.
func (r Ring[T]) Backward() iter.Seq2[uint64, T] {
	return func(yield func(uint64, T) bool) {
		for k := range slices.Backward(r.pages) {
			for _, s := range slices.Backward(r.slots(k)) {
				if !yield(s.number, s.item) {
					return
				}
			}
		}
	}
}

// At returns the item with the given number, or the zero value.
func (r Ring[T]) At(number uint64) (item T) {
	if k, n := r.find(number); k < len(r.pages) {
		if slots := r.slots(k); n < len(slots) && slots[n].number == number {
			return slots[n].item
		}
	}
	return item
}

// slots returns the slots of page k that belong to this ring.
func (r Ring[T]) slots(k int) []slot[T] {
	from, to := 0, r.tail
	if k == r.skipPage {
		from = r.skip
	}
	if k < len(r.pages)-1 {
		to = r.pages[k].filled
	}
	return r.pages[k].slots[from:to]
}

// find returns the page, and the position in its slots, of the first item with the given number or
// a higher one.
func (r Ring[T]) find(number uint64) (k, n int) {
	k = sort.Search(len(r.pages), func(k int) bool {
		slots := r.slots(k)
		return len(slots) == 0 || slots[len(slots)-1].number >= number
	})
	if k < len(r.pages) {
		slots := r.slots(k)
		n = sort.Search(len(slots), func(n int) bool { return slots[n].number >= number })
	}
	return k, n
}

// Newest returns the item that was added last, or the zero value if the ring is empty. If that item
// was removed, it returns an older one or the zero value.
func (r Ring[T]) Newest() (item T) {
	if len(r.pages) == 0 || r.tail == 0 {
		return item
	}
	return r.pages[len(r.pages)-1].slots[r.tail-1].item
}

// Add adds an item with the next number.
func (r Ring[T]) Add(item T) Ring[T] {
	last := len(r.pages) - 1
	switch {
	case last < 0 || r.tail == pageSize:
		r.pages = append(slices.Clip(r.pages), &page[T]{})
		r.tail = 0
	case r.pages[last].filled != r.tail: // Another ring has already used the next slot.
		own := &page[T]{filled: r.tail}
		copy(own.slots[:r.tail], r.pages[last].slots[:])
		r.pages = slices.Clone(r.pages)
		r.pages[last] = own
	}
	p := r.pages[len(r.pages)-1]
	p.slots[r.tail] = slot[T]{number: r.next, item: item}
	r.tail++
	p.filled = r.tail
	r.count++
	r.next++
	return r
}

// Remove removes the item with the given number, which must exist.
func (r Ring[T]) Remove(number uint64) Ring[T] {
	k, n := r.find(number)
	slots := r.slots(k)
	canSkip := n == 0 && len(slots) > 1 // Skipping must not leave an empty page.
	if !canSkip {
		r.count--
		return r.rewrite(k, slots[:n], slots[n+1:])
	}

	if r.skip > 0 && r.skipPage != k {
		// Only one page can skip slots, so the other one must really drop them. That may merge
		// pages, so look for the item again.
		return r.rewrite(r.skipPage, r.slots(r.skipPage), nil).Remove(number)
	}
	r.count--
	r.skipPage = k
	r.skip++
	return r
}

// rewrite replaces page k with a page that has the slots of a and b, and merges it with its
// neighbors for as long as they fit together.
func (r Ring[T]) rewrite(k int, a, b []slot[T]) Ring[T] {
	r = r.replace(k, 1, a, b)
	for r.fitsWithNext(k) {
		r = r.replace(k, 2, r.slots(k), r.slots(k+1))
	}
	for left := k - 1; r.fitsWithNext(left); left-- {
		r = r.replace(left, 2, r.slots(left), r.slots(left+1))
	}
	return r
}

// fitsWithNext reports whether pages k and k+1 exist and are small enough to be merged. The last
// page is never merged, because it is still being filled.
func (r Ring[T]) fitsWithNext(k int) bool {
	return k >= 0 && k+1 < len(r.pages)-1 && len(r.slots(k))+len(r.slots(k+1)) <= maxMergedSlots
}

// replace replaces n pages from page k with one page that has the slots of a and b. Without slots
// it only removes the pages, except at the end: a page that is already shared as a full one must
// not become the last page, which Add would fill.
func (r Ring[T]) replace(k, n int, a, b []slot[T]) Ring[T] {
	last := k+n == len(r.pages)
	own := &page[T]{filled: len(a) + len(b)}
	copied := copy(own.slots[:], a)
	copy(own.slots[copied:], b)

	pages := append(make([]*page[T], 0, len(r.pages)), r.pages[:k]...)
	if own.filled > 0 || last {
		pages = append(pages, own)
	}
	pages = append(pages, r.pages[k+n:]...)
	if r.skipPage >= k+n {
		r.skipPage -= len(r.pages) - len(pages)
	} else if r.skipPage >= k {
		r.skip = 0
	}
	r.pages = pages
	if last {
		r.tail = own.filled
	}
	return r
}

// Pages returns a segment for each page. The keys are the numbers of the items.
func (r Ring[T]) Pages(encode func([]byte, T) []byte) iter.Seq[Segment] {
	return func(yield func(Segment) bool) {
		var key, value []byte
		for k := range r.pages {
			slots := r.slots(k)
			if len(slots) == 0 {
				continue
			}
			records := func(yield func(key, value []byte) bool) {
				for _, s := range slots {
					key = AppendNumber(key[:0], s.number)
					value = encode(value[:0], s.item)
					if !yield(key, value) {
						return
					}
				}
			}
			// A used slot never changes, so the addresses of the first and the last slot identify
			// the content.
			version := [2]*slot[T]{&slots[0], &slots[len(slots)-1]}
			if !yield(Segment{Start: string(AppendNumber(nil, slots[0].number)), Records: records, Version: version}) {
				return
			}
		}
	}
}

// SkipTo prepares the ring for loading a record of [Ring.Pages]: the number in the key becomes the
// next number. It returns an error if the key is invalid, or if the ring has maxItems already.
//
// The records do not contain the next number. So a table must not remove its newest item: a node
// that has loaded the records would use that number again.
func (r Ring[T]) SkipTo(key []byte, maxItems int) (Ring[T], error) {
	if len(key) != numberSize || r.count >= maxItems {
		return r, errors.New("record has an invalid sequence number, or the table has too many records")
	}
	r.next = max(r.next, binary.BigEndian.Uint64(key))
	return r, nil
}
