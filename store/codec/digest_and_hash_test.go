package codec_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

func hashOf(instances []*registry.Instance) codec.Hash {
	var h codec.Hash
	for _, i := range instances {
		h.Add(i)
	}
	return h
}

func TestHashDoesNotDependOnOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		set := rapid.SliceOfN(anyInstance(), 0, 6).Draw(t, "set")
		other := rapid.Permutation(set).Draw(t, "in another order")
		if a, b := hashOf(set), hashOf(other); a != b {
			t.Fatalf("the same set hashes to %s and to %s", a, b)
		}
	})
}

func TestRemoveIsInverseOfAdd(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stay := rapid.SliceOfN(anyInstance(), 0, 4).Draw(t, "stay")
		gone := rapid.SliceOfN(anyInstance(), 1, 4).Draw(t, "gone")

		want := hashOf(stay)
		h := hashOf(append(slices.Clone(gone), stay...))
		if h == want {
			t.Fatalf("%d instances more have not changed the hash", len(gone))
		}
		for _, i := range rapid.Permutation(gone).Draw(t, "order of going") {
			h.RemoveAll(hashOf([]*registry.Instance{i.Clone()}))
		}
		if h != want {
			t.Fatalf("after they went the hash is %s, without them it was %s", h, want)
		}
	})
}

func TestHashCountsDuplicates(t *testing.T) {
	one, three := hashOf([]*registry.Instance{full()}), hashOf([]*registry.Instance{full(), full(), full()})
	if one == three {
		t.Error("an instance that is there three times hashes like one that is there once")
	}
}

func TestAddAllEqualsSingleAdds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		one := rapid.SliceOfN(anyInstance(), 0, 4).Draw(t, "one")
		other := rapid.SliceOfN(anyInstance(), 0, 4).Draw(t, "other")
		h := hashOf(one)
		h.AddAll(hashOf(other))
		if want := hashOf(append(slices.Clone(one), other...)); h != want {
			t.Fatalf("joined they hash to %s, one by one to %s", h, want)
		}
		h.RemoveAll(hashOf(one))
		if want := hashOf(other); h != want {
			t.Fatalf("after one has left the hash is %s, without it it was %s", h, want)
		}
	})
}

func TestAddBytesDoesNotDependOnParts(t *testing.T) {
	var whole, parts, other codec.Hash
	whole.AddBytes([]byte("#chunk 1"))
	parts.AddBytes([]byte("#chunk"), []byte(" 1"))
	other.AddBytes([]byte("#chunk 2"))
	if whole != parts || whole == other || whole == (codec.Hash{}) {
		t.Errorf("whole %s, in parts %s, another one %s; want only the first two equal", whole, parts, other)
	}
}

func TestHashOfEmptySetIsZero(t *testing.T) {
	h := hashOf([]*registry.Instance{full()})
	h.RemoveAll(hashOf([]*registry.Instance{full()}))
	if h != (codec.Hash{}) {
		t.Errorf("the empty set hashes to %s; want zero", h)
	}
}

// Nodes of different versions compare hashes and digests.
func TestHashAndDigestAreStable(t *testing.T) {
	got, want := hashOf([]*registry.Instance{full()}).
		String(), "033b4b5c725b3b4377a42aa4ec01f2f6020bcb96c2d1b7fc69063882bfe01925"
	if got != want {
		t.Errorf("hash %s, want %s", got, want)
	}
	if got, want := codec.Digest(full()), "08a3aceb56dcef0516a276e53e846102"; got != want {
		t.Errorf("digest %s, want %s", got, want)
	}
}

func TestDigestDoesNotDependOnOrderOfTagsAndChecks(t *testing.T) {
	one, two := full(), full()
	one.Checks = append(one.Checks, registry.Check{Name: "deep"})
	two.Checks = append([]registry.Check{{Name: "deep"}}, two.Checks...)
	slices.Reverse(two.Tags)
	if codec.Digest(one) != codec.Digest(two) || two.Checks[0].Name != "deep" {
		t.Errorf("the digest of %+v and %+v differs, or was calculated on a changed instance", one, two)
	}
}

func BenchmarkHashAdd(b *testing.B) {
	var h codec.Hash
	i := full()
	b.ReportAllocs()
	for b.Loop() {
		h.Add(i)
	}
}
