package catalog_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/store/catalog"
)

func TestEncodedIsKeptUntilServiceChanges(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")), sample.Register(sample.Named("b", "1")))
	calls := 0
	want := func(calledBefore int) {
		t.Helper()
		for range 3 {
			got := string(s.Service("a").Encoded(func(s *catalog.Service) []byte {
				calls++
				return []byte(s.Name())
			}))
			if got != "a" || calls != calledBefore {
				t.Errorf("got %q after %d calls, want %d", got, calls, calledBefore)
			}
		}
	}
	want(1)
	s, _ = apply(t, s, sample.Register(sample.Named("b", "2")))
	want(1)
	s, _ = apply(t, s, sample.Register(sample.Named("a", "2")))
	want(2)
}

func TestEncodedAsIsCalledOnceForEachKey(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")))
	var calls atomic.Int32
	check := func(s *catalog.State, key catalog.EncodingKey) {
		got := string(s.Service("a").EncodedAs(key, func(s *catalog.Service) []byte {
			calls.Add(1)
			return fmt.Append(nil, s.Name(), key)
		}))
		if want := fmt.Sprint("a", key); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	var wg sync.WaitGroup
	for n := range 100 {
		wg.Go(func() { check(s, catalog.EncodingKey{Kind: "delta", From: uint64(n % 3), Query: "q"}) })
	}
	wg.Wait()
	if calls.Load() != 3 {
		t.Errorf("got %d calls for 3 keys; want 3", calls.Load())
	}
	check(s, catalog.EncodingKey{Kind: "snapshot", From: 1, Query: "q"})
	check(s, catalog.EncodingKey{Kind: "delta", From: 1})
	next, _ := apply(t, s, sample.Register(sample.Named("a", "2")))
	check(next, catalog.EncodingKey{Kind: "delta", From: 1, Query: "q"})
	if calls.Load() != 6 {
		t.Errorf("got %d calls for 6 keys; want 6", calls.Load())
	}
}

func TestEncodingsAreLimited(t *testing.T) {
	service := stateAfter(t, sample.Register(sample.Named("a", "1"))).Service("a")
	for _, c := range []struct {
		kind          string
		size, keys    int
		callsForTwice int
	}{
		{"large", 4_096, 3, 4},             // Two of them are kept.
		{"small", 10, 100, 100 + 100 - 62}, // 64 are kept in all.
		{"huge", 1 << 20, 1, 2},
	} {
		calls := 0
		for range 2 {
			for n := range c.keys {
				key := catalog.EncodingKey{Kind: c.kind, From: uint64(n)}
				b := service.EncodedAs(key, func(*catalog.Service) []byte {
					calls++
					return make([]byte, c.size)
				})
				if len(b) != c.size {
					t.Fatalf("got %d bytes, want %d", len(b), c.size)
				}
			}
		}
		if calls != c.callsForTwice {
			t.Errorf("%s: got %d calls, want %d", c.kind, calls, c.callsForTwice)
		}
	}

	service, calls := stateAfter(t, sample.Register(sample.Named("a", "1"))).Service("a"), 0
	for range 2 {
		service.EncodedAs(catalog.EncodingKey{}, func(*catalog.Service) []byte {
			calls++
			return make([]byte, 1<<20)
		})
	}
	if calls != 1 {
		t.Error("the first encoding was not kept")
	}
}
