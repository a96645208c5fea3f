package lease

import "time"

const (
	// Tick is the resolution of lease timers, and how often the leader must call [Lessor.due] if
	// there are leases.
	Tick = 50 * time.Millisecond

	// maxStep is the longest time that the clock counts between two readings.
	maxStep = 2 * Tick

	// wheelSize is the number of slots in the timer wheel. One rotation takes 51 seconds.
	wheelSize = 1024

	// never is the deadline of a lease that needs no timer.
	never = time.Duration(1<<63 - 1)
)

// clock measures for how long this node has been leader and able to receive heartbeats.
//
// The leader reads the clock every tick. A longer gap between two readings means that the process
// was paused or starved of CPU, so the clock skips it (rule 3). The clock never runs faster than
// real time, so no lease expires early.
type clock struct {
	monotonic func() time.Duration
	last      time.Duration // monotonic time of the last reading
	elapsed   time.Duration
}

func (c *clock) advance() time.Duration {
	now := c.monotonic()
	c.elapsed += min(now-c.last, maxStep)
	c.last = now
	return c.elapsed
}

// wheel is a timer wheel with one slot per tick.
//
// Renewing a lease changes its deadline but does not move its timer. The timer then fires too
// early, and the lessor schedules it again. This keeps renewals cheap, and lets a new leader extend
// all leases in constant time.
type wheel struct {
	tick  int64            // the next tick to fire
	slots [wheelSize]timer // the heads of circular lists
}

// timer is the entry of a lease in the wheel. It is linked only while it is scheduled.
type timer struct {
	prev, next *timer
	lease      *record
}

func newWheel() *wheel {
	w := &wheel{}
	for n := range w.slots {
		head := &w.slots[n]
		head.prev = head
		head.next = head
	}
	return w
}

// schedule sets the timer of a lease and replaces an earlier setting. If the deadline is more than
// one rotation away, the timer fires after one rotation.
func (w *wheel) schedule(lease *record, deadline time.Duration) {
	t := &lease.timer
	t.stop()
	if deadline == never {
		return
	}

	tick := int64((deadline + Tick - 1) / Tick)
	tick = min(max(tick, w.tick), w.tick+wheelSize-1)

	head := &w.slots[tick%wheelSize]
	t.lease = lease
	t.prev = head.prev
	t.next = head
	t.prev.next = t
	t.next.prev = t
}

func (t *timer) stop() {
	if t.next != nil {
		t.prev.next = t.next
		t.next.prev = t.prev
		t.prev = nil
		t.next = nil
	}
}

// fire stops one timer that has reached its time and returns its lease, or nil if there is none.
func (w *wheel) fire(now time.Duration) *record {
	for ; w.tick <= int64(now/Tick); w.tick++ {
		if t := w.slots[w.tick%wheelSize].next; t.lease != nil {
			t.stop()
			return t.lease
		}
	}
	return nil
}
