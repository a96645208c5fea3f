package lb_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/lb"
)

func TestRendezvousMovesOnlyKeysOfRemovedInstance(t *testing.T) {
	instanceOf := func(s *lb.Service, key string) string {
		call, err := s.Acquire(t.Context(), lb.Query{Key: key})
		if err != nil {
			t.Fatal(err)
		}
		defer call.Done(lb.Outcome{})
		return call.Instance().ID
	}
	rapid.Check(t, func(r *rapid.T) {
		n := rapid.IntRange(2, 40).Draw(r, "instances")
		removed := rapid.IntRange(0, n-1).Draw(r, "removed")
		all := instances(n)
		before := newService(t, "rendezvous", all)
		after := newService(t, "rendezvous", slices.Delete(slices.Clone(all), removed, removed+1))
		for k := range 100 {
			key := fmt.Sprint("user-", k)
			was, is := instanceOf(before, key), instanceOf(after, key)
			if was != is && was != all[removed].ID {
				r.Fatalf("%s moved from %s to %s, but %s was removed", key, was, is, all[removed].ID)
			}
			if again := instanceOf(after, key); again != is {
				r.Fatalf("%s went to %s and then to %s", key, is, again)
			}
		}
	})
}

func TestRendezvousLimitsLoadOfOneKey(t *testing.T) {
	s := newService(t, "rendezvous", instances(10))
	for range 1000 {
		if _, err := s.Acquire(t.Context(), lb.Query{Key: "popular"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, e := range s.Endpoints() {
		if e.InFlight > 126 { // a quarter more than the average
			t.Errorf("%s has %d of 1,000 calls, want at most 126", e.ID, e.InFlight)
		}
	}
}
