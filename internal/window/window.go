// Package window counts events in a sliding time window.
package window

import "time"

// Slots is the number of parts of a window. Events expire one slot at a time.
const Slots = 10

// Counter counts the events of the last time span. Times are relative to any start, and must not be
// negative. A Counter is not safe for concurrent use.
type Counter struct {
	slotTime time.Duration
	slots    [Slots]int
	current  int64 // number of the current slot since the start
	sum      int
}

// New returns a counter for a time span.
func New(span time.Duration) Counter { return Counter{slotTime: max(span/Slots, 1)} }

// Add adds n events. If an earlier call had a later time, they count at that time.
func (c *Counter) Add(now time.Duration, n int) {
	c.advance(now)
	c.slots[c.current%Slots] += n
	c.sum += n
}

// Sum returns the number of events in the window that ends now.
func (c *Counter) Sum(now time.Duration) int {
	c.advance(now)
	return c.sum
}

func (c *Counter) advance(now time.Duration) {
	slot := int64(now / c.slotTime)
	c.current = max(c.current, slot-Slots) // Clearing each slot once is enough.
	for c.current < slot {
		c.current++
		c.sum -= c.slots[c.current%Slots]
		c.slots[c.current%Slots] = 0
	}
}
