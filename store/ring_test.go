package store

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// The model of a ring is a plain slice. Older rings must not change when newer ones are made of them.
func TestRingIsPersistentList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type version struct {
			ring  Ring[int]
			items []slot[int]
		}
		versions := []version{{}}
		for range rapid.IntRange(1, 8).Draw(t, "versions") {
			v := versions[max(0, len(versions)-1-rapid.IntRange(0, 3).Draw(t, "back"))]
			v.items = slices.Clone(v.items)
			for range rapid.IntRange(0, 500).Draw(t, "added") {
				v.items = append(v.items, slot[int]{v.ring.Next(), new(int)})
				v.ring = v.ring.add(v.items[len(v.items)-1].item)
			}
			removed := rapid.IntRange(0, len(v.items)).Draw(t, "removed")
			where := rapid.Uint64().Draw(t, "where")
			for n := range removed {
				at := int((where + uint64(n)*0x9e3779b97f4a7c15) % uint64(len(v.items)))
				if rapid.IntRange(0, 9).Draw(t, "the first") == 0 {
					at = 0
				}
				v.ring = v.ring.remove(v.items[at].number)
				v.items = slices.Delete(v.items, at, at+1)
			}
			versions = append(versions, v)
		}
		for _, v := range versions {
			requireItems(t, v.ring, v.items)
			for _, other := range versions {
				requireChanges(t, v.ring, other.ring)
			}
		}
	})
}

func requireItems(t *rapid.T, r Ring[int], want []slot[int]) {
	t.Helper()
	var got []slot[int]
	for number, item := range r.Since(0) {
		got = append(got, slot[int]{number, item})
		if r.At(number) != item {
			t.Fatalf("item %d was not found", number)
		}
	}
	backward := slices.Clone(got)
	for number, item := range r.Backward() {
		last := len(backward) - 1
		if last < 0 || backward[last] != (slot[int]{number, item}) {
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
		t.Fatalf("%d items use %d pages", r.Len(), len(r.pages))
	}
}

func requireChanges(t *rapid.T, from, to Ring[int]) {
	t.Helper()
	items := maps.Collect(from.Since(0))
	for old, next := range from.changes(to) {
		if old == next || items[max(old.number, next.number)] != old.item {
			t.Fatalf("wrong change from %v to %v", old, next)
		}
		if next.item == nil {
			delete(items, old.number)
		} else {
			items[next.number] = next.item
		}
	}
	if !maps.Equal(items, maps.Collect(to.Since(0))) {
		t.Fatal("the changes do not lead to the other ring")
	}
}

// One instance that changes all the time leaves large gaps between the items of other instances.
func TestSparseRingUsesFewPages(t *testing.T) {
	var r Ring[int]
	for number := range uint64(300_000) {
		r = r.add(new(int))
		if old := number - 300; number >= 300 && old%1000 != 0 {
			r = r.remove(old)
		}
	}
	if r.Len() != 600 || len(r.pages) > 12 {
		t.Errorf("%d items use %d pages", r.Len(), len(r.pages))
	}
}

func TestChangesSkipSharedPages(t *testing.T) {
	var r Ring[int]
	for range 100 * pageSize {
		r = r.add(new(int))
	}
	next := r.add(new(int)).removeFirst().remove(50 * pageSize)
	if n := len(r.notSharedWith(next)) + len(next.notSharedWith(r)); n > 6*pageSize {
		t.Errorf("%d items are compared for three changes", n)
	}
	var changes []string
	for old, next := range r.changes(next) {
		changes = append(changes, fmt.Sprint(max(old.number, next.number), next.item != nil))
	}
	if want := []string{"0 false", "12800 false", "25600 true"}; !slices.Equal(changes, want) {
		t.Errorf("got %v, want %v", changes, want)
	}
}
