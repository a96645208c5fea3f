package mesh

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Hedging sends a call to another instance if the first one is slow, and uses the first response with a status below 400.
// Only calls that may be sent more than once are hedged, and only if they have no trailer, and their body is empty or has
// GetBody. The budget limits the additional tries.
type Hedging struct {
	// After is the time to wait for a response before each additional try.
	After time.Duration

	// Percentile, from 0 to below 1, uses this percentile of the latest response times instead, but at least After.
	// Calls are not hedged until some response times are known.
	Percentile float64

	// Max is the number of additional tries. The default is 1.
	Max int
}

// delay returns the time before the next try. It returns never if the time is not known yet.
func (h *Hedging) delay(l *latencies) time.Duration {
	if l == nil {
		return h.After
	}
	return max(cmp.Or(time.Duration(l.value.Load()), never), h.After)
}

const (
	latencyWindow = 256 // response times in the window
	latencyUpdate = 32  // responses between two updates of the percentile
)

// latencies computes a percentile of the latest response times. It is safe for concurrent use.
type latencies struct {
	percentile float64
	value      atomic.Int64 // the percentile; 0 if there are not enough response times yet

	mu     sync.Mutex
	window [latencyWindow]time.Duration
	count  int
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.window[l.count%latencyWindow] = d
	if l.count++; l.count%latencyUpdate != 0 {
		return
	}
	sorted := slices.Clone(l.window[:min(l.count, latencyWindow)])
	slices.Sort(sorted)
	l.value.Store(int64(sorted[int(l.percentile*float64(len(sorted)))]))
}
