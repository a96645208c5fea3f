package table

import (
	"encoding/binary"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// The model of a ring is a plain slice. Older rings must not change when newer ones are made of them.
func TestRingIsPersistentList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type version struct {
			ring  Ring[*int]
			items []slot[*int]
		}
		versions := []version{{}}
		for range rapid.IntRange(1, 8).Draw(t, "versions") {
			v := versions[max(0, len(versions)-1-rapid.IntRange(0, 3).Draw(t, "back"))]
			v.items = slices.Clone(v.items)
			for range rapid.IntRange(0, 500).Draw(t, "added") {
				v.items = append(v.items, slot[*int]{v.ring.Next(), new(int)})
				v.ring = v.ring.Add(v.items[len(v.items)-1].item)
			}
			removed := rapid.IntRange(0, len(v.items)).Draw(t, "removed")
			where := rapid.Uint64().Draw(t, "where")
			// Of ten removals, inOrder take the oldest item after the kept ones, as retention does.
			inOrder := rapid.IntRange(0, 10).Draw(t, "in order")
			kept := rapid.IntRange(0, 2*pageSize).Draw(t, "kept")
			for n := range removed {
				at := int((where + uint64(n)*0x9e3779b97f4a7c15) % uint64(len(v.items)))
				if rapid.IntRange(0, 9).Draw(t, "how") < inOrder {
					at = min(kept, len(v.items)-1)
				}
				v.ring = v.ring.Remove(v.items[at].number)
				v.items = slices.Delete(v.items, at, at+1)
			}
			versions = append(versions, v)
		}
		seen := map[any][]slot[*int]{}
		for _, v := range versions {
			requireItems(t, v.ring, v.items)
			var all []slot[*int]
			for version, slots := range pagesOf(v.ring) {
				if other, ok := seen[version]; ok && !slices.Equal(slots, other) {
					t.Fatalf("a page has %v, want %v like another one with its version", slots, other)
				}
				seen[version], all = slots, append(all, slots...)
			}
			slices.SortFunc(all, func(a, b slot[*int]) int { return int(a.number) - int(b.number) })
			if !slices.Equal(all, v.items) {
				t.Fatalf("the pages have %v, want %v", all, v.items)
			}
		}
	})
}

func requireItems(t *rapid.T, r Ring[*int], want []slot[*int]) {
	t.Helper()
	var got []slot[*int]
	for number, item := range r.Since(0) {
		got = append(got, slot[*int]{number, item})
		if r.At(number) != item {
			t.Fatalf("item %d was not found", number)
		}
	}
	backward := slices.Clone(got)
	for number, item := range r.Backward() {
		last := len(backward) - 1
		if last < 0 || backward[last] != (slot[*int]{number, item}) {
			t.Fatalf("Backward returns item %d after %d others", number, len(got)-len(backward))
		}
		backward = backward[:last]
	}
	if len(backward) > 0 {
		t.Fatalf("Backward misses %d items", len(backward))
	}
	first := r.Next()
	if len(want) > 0 {
		first = want[0].number
	}
	if !slices.Equal(got, want) || r.Len() != len(want) || r.First() != first || r.At(r.Next()) != nil {
		t.Fatalf("got %d items from %d (Len %d), want %d from %d", len(got), r.First(), r.Len(), len(want), first)
	}
	if limit := 4 + 4*r.Len()/pageSize; len(r.pages) > limit {
		t.Fatalf("%d items use %d pages; want them a quarter full", r.Len(), len(r.pages))
	}
}

// pagesOf returns the records of each page, by its version.
func pagesOf(r Ring[*int]) map[any][]slot[*int] {
	pages := map[any][]slot[*int]{}
	var item *int
	for segment := range r.Pages(func(b []byte, i *int) []byte { item = i; return b }) {
		var slots []slot[*int]
		for key := range segment.Records {
			slots = append(slots, slot[*int]{binary.BigEndian.Uint64(key), item})
		}
		pages[segment.Version] = slots
	}
	return pages
}

func ringWithFullPages(pages int) Ring[*int] {
	var r Ring[*int]
	for range pages * pageSize {
		r = r.Add(new(int))
	}
	return r
}

// One instance that changes all the time leaves large gaps between the items of other instances.
func TestSparseRingUsesFewPages(t *testing.T) {
	var r Ring[*int]
	for number := range uint64(100_000) {
		r = r.Add(new(int))
		if old := number - 300; number >= 300 && old%1000 != 0 {
			r = r.Remove(old)
		}
	}
	if r.Len() != 400 || len(r.pages) > 12 {
		t.Errorf("%d items use %d pages, want 400 in at most 12", r.Len(), len(r.pages))
	}
}

// Pages that lose their items from the front are merged like any others.
func TestRingThatKeepsTheLastItemOfEachPageUsesFewPages(t *testing.T) {
	r := ringWithFullPages(100)
	for number := range r.Next() {
		if number%pageSize != pageSize-1 {
			r = r.Remove(number)
		}
	}
	if r.Len() != 100 || len(r.pages) > 3 {
		t.Errorf("%d items use %d pages, want 100 in at most 3", r.Len(), len(r.pages))
	}
}

// A page that has become small by skipping slots has not been compared with its neighbors. If it is
// merged with one of them, the result may also fit together with the other.
func TestMergedPageIsMergedAgain(t *testing.T) {
	r := ringWithFullPages(100)
	removeRange := func(from, to uint64) {
		for number := from; number < to; number++ {
			r = r.Remove(number)
		}
	}
	for left := uint64(0); left < r.Next(); left += 2 * pageSize {
		right := left + pageSize
		removeRange(right+2, right+pageSize)
		removeRange(left, right-1)
		r = r.Remove(right + 1)
	}
	if r.Len() != 100 || len(r.pages) > 3 {
		t.Errorf("%d items use %d pages, want 100 in at most 3", r.Len(), len(r.pages))
	}
}

// A full history removes a record for each one that it adds. That is rarely its very first record,
// because records of other kinds are kept for longer.
func TestRemovingInOrderBehindOlderItemsCopiesFewPages(t *testing.T) {
	full := ringWithFullPages(100)
	allocations := testing.AllocsPerRun(1, func() {
		r := full.Remove(0)
		for number := uint64(2 * pageSize); number < r.Next(); number++ {
			r = r.Remove(number)
		}
	})
	if limit := 4 * len(full.pages); int(allocations) > limit {
		t.Errorf("emptying %d pages took %.0f allocations, want at most %d", len(full.pages), allocations, limit)
	}
}

func TestUnchangedPagesKeepTheirVersion(t *testing.T) {
	r := ringWithFullPages(100)
	next := r.Add(new(int)).Remove(0).Remove(50 * pageSize)
	old := pagesOf(r)
	var changed []uint64
	for version, slots := range pagesOf(next) {
		if old[version] == nil {
			changed = append(changed, slots[0].number)
		}
	}
	slices.Sort(changed)
	if want := []uint64{1, 12801, 25600}; !slices.Equal(changed, want) {
		t.Errorf("the changed pages begin at %v, want %v", changed, want)
	}
}
