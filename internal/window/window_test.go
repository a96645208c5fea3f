package window

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestSumHasTheEventsOfTheLastTenSlots(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		counter := New(10 * time.Second)
		var now time.Duration
		var events []time.Duration
		for _, pause := range rapid.SliceOf(rapid.IntRange(0, 25_000)).Draw(t, "pauses") {
			now += time.Duration(pause) * time.Millisecond
			want := 0
			for _, at := range events {
				if now/time.Second-at/time.Second < Slots {
					want++
				}
			}
			if got := counter.Sum(now); got != want {
				t.Fatalf("at %s: %d events, want %d", now, got, want)
			}
			counter.Add(now, 1)
			events = append(events, now)
		}
	})
}
