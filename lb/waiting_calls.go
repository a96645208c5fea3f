package lb

import (
	"slices"
	"time"
)

// An instance that hangs must lose its calls. But to the balancer, a slow upload or a long poll looks
// the same as a hung instance, and only another call can tell them apart. So [adaptive] has these
// rules:
//
//   - A call is load only for as long as ordinary calls take. If it still waits after that, and the
//     instance has responded to a later call, it is long-running: slow for reasons of its own. Its
//     duration then says nothing about the instance.
//   - An instance is silent if more calls have begun since its last response than it has long-running
//     ones. Fewer could all be long-running too.
//   - A silent instance is avoided, but probed with single calls.

// probeBackoff is the pause before the next probe, as a multiple of how long the instance had been
// silent at the last one. So a hung instance gets at most five probes in the first 30 s, and then one
// for each [maxDownPause].
const probeBackoff = 3

// waitingCalls tracks the calls of an endpoint until their responses. Streams are not among them.
type waitingCalls struct {
	starts []time.Duration // of the calls that wait, in ascending order

	// Of the calls that have got a response, this is the one that began last.
	newestStart, newestLatency time.Duration

	// The calls that have begun since the last response, even if their callers have given up.
	unanswered  int
	first, last time.Duration // when they began
}

func (w *waitingCalls) add(start time.Duration) {
	w.starts = slices.Insert(w.starts, w.countBefore(start), start)
	if w.unanswered == 0 {
		w.first = start
	}
	w.unanswered++
	w.last = start
}

func (w *waitingCalls) remove(start time.Duration) {
	n := w.countBefore(start)
	w.starts = slices.Delete(w.starts, n, n+1)
}

// countBefore returns how many of the waiting calls began before a time.
func (w *waitingCalls) countBefore(t time.Duration) int {
	n, _ := slices.BinarySearch(w.starts, t)
	return n
}

// responded records the response to the call that began at start.
func (w *waitingCalls) responded(start, now time.Duration) {
	w.unanswered = 0
	if start >= w.newestStart {
		w.newestStart, w.newestLatency = start, now-start
	}
}

// ordinaryTime returns how long an ordinary call can take, for a usual latency in seconds.
func ordinaryTime(latency float64) time.Duration { return max(FairTime, hangTime(latency)) }

// load returns how many of the waiting calls are load. latency is the usual one, in seconds.
func (w *waitingCalls) load(now time.Duration, latency float64) int {
	return len(w.starts) - w.countBefore(now-ordinaryTime(latency))
}

// longRunningBefore returns the time before which a call must have begun to be long-running. It does
// not use the average latency: if long polls had raised that, they would keep it high for good.
func (w *waitingCalls) longRunningBefore(now time.Duration) time.Duration {
	return min(w.newestStart, now-ordinaryTime(w.newestLatency.Seconds()))
}

// isSilent reports whether the endpoint is silent. If so, it has been since w.first.
func (w *waitingCalls) isSilent(now time.Duration) bool {
	return w.unanswered > w.countBefore(w.longRunningBefore(now))
}

// isDueForProbe reports whether the endpoint seems to hang, and has had no call for some time. latency
// is its usual one, in seconds.
func (w *waitingCalls) isDueForProbe(now time.Duration, latency float64) bool {
	pause := min(probeBackoff*(w.last-w.first), maxDownPause)
	return w.isSilent(now) && now-w.first > hangTime(latency) && now-w.last > pause
}
