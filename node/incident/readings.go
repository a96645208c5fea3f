package incident

import (
	"maps"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node/calls"
)

const readInterval = callreport.MinReportInterval

// counts is a number of calls, and the part of them that has failed.
type counts struct{ calls, failed uint64 }

func (c counts) plus(other counts) counts {
	return counts{calls: c.calls + other.calls, failed: c.failed + other.failed}
}

func (c counts) areFailing() bool {
	return c.calls > 0 && api.IsFailing(float64(c.failed)/float64(c.calls))
}

// reading has the calls to one service that were reported since the previous reading.
type reading struct {
	counts
	at time.Time
}

// counterReader turns growing counters into the calls since their last reading.
type counterReader struct {
	started time.Time
	seen    map[uint64]seenCounter // by ID
}

type seenCounter struct {
	counts
	at time.Time
}

// keepUnseen is how long a reader remembers a counter that no node has returned. Its node may only
// have been slow.
const keepUnseen = time.Minute

func newCounterReader() *counterReader {
	return &counterReader{started: time.Now(), seen: map[uint64]seenCounter{}}
}

// gains returns what the counters have gained, by service. No call counts twice.
func (r *counterReader) gains(counters []calls.CallCounter) map[string]counts {
	now := time.Now()
	// An unknown counter that is older began before this reader, or the reader has forgotten it.
	maxNewAge := min(now.Sub(r.started), keepUnseen)
	gains := map[string]counts{}
	for _, c := range counters {
		before, isKnown := r.seen[c.ID]
		r.seen[c.ID] = seenCounter{counts: counts{calls: c.Count, failed: c.Failed}, at: now}
		if !isKnown && c.Age > maxNewAge {
			continue // Its calls may be hours old.
		}
		if c.Count > before.calls {
			gain := counts{calls: c.Count - before.calls, failed: c.Failed - before.failed}
			gains[c.Service] = gains[c.Service].plus(gain)
		}
	}
	maps.DeleteFunc(r.seen, func(_ uint64, c seenCounter) bool { return now.Sub(c.at) > keepUnseen })
	return gains
}
