package traffic

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/budget"
	"github.com/musterhq/muster/registry"
)

const (
	// Window is how long a node keeps a report.
	Window = 5 * time.Minute

	// ReportInterval is the usual time between two reports of a client.
	ReportInterval = time.Minute

	// slotLength is the time in which the reports about a pair are added up. They expire together.
	slotLength = 30 * time.Second

	// The memory of a slot, and of a pair without its names and slots; see package budget.
	slotBytes = 400
	pairBytes = 128

	// MaxReports is how many reports a request may have.
	MaxReports = 1_000

	// The limits of a report.
	maxBuckets = 256
	minPeriod  = time.Second

	maxCount uint64 = 1e10
)

// Validate returns a [registry.InvalidError] if a report breaks a rule.
func Validate(reports []api.CallReport) error {
	if len(reports) > MaxReports {
		reason := fmt.Sprintf("must have at most %d elements, not %d; send several requests", MaxReports, len(reports))
		return &registry.InvalidError{Field: "calls", Reason: reason}
	}
	for n, r := range reports {
		if err := validateReport(n, r); err != nil {
			return err
		}
	}
	return nil
}

func validateReport(position int, r api.CallReport) error {
	invalid := func(field, format string, args ...any) error {
		return &registry.InvalidError{Field: fmt.Sprintf("calls[%d].%s", position, field), Reason: fmt.Sprintf(format, args...)}
	}
	switch period := time.Duration(r.Period); {
	case !registry.ValidName(r.From):
		return invalid("from", "%q is not a valid name", r.From)
	case !registry.ValidName(r.To):
		return invalid("to", "%q is not a valid name", r.To)
	case period < minPeriod || period > Window:
		return invalid("period", "must be %s to %s, not %s", minPeriod, registry.Duration(Window), r.Period)
	case r.Count == 0 || r.Count > maxCount:
		return invalid("count", "must be 1 to %d, not %d", maxCount, r.Count)
	case r.Failed > r.Count:
		return invalid("failed", "must be at most the count of %d, not %d", r.Count, r.Failed)
	case len(r.Latencies) > maxBuckets:
		return invalid("latencies", "must have at most %d elements, not %d", maxBuckets, len(r.Latencies))
	}
	for n, b := range r.Latencies {
		if b.UpTo <= 0 || b.Count > maxCount {
			return invalid(fmt.Sprintf("latencies[%d]", n), "must have a positive up_to and a count of at most %d", maxCount)
		}
	}
	return nil
}

// pair is a caller and the service that it calls.
type pair struct {
	From string `json:"from"`
	To   string `json:"to"`
}

func (p pair) size() int { return pairBytes + len(p.From) + len(p.To) }

// sum is the sum of reports. Floats can't overflow, and 32 bits are exact enough for a percentile.
type sum struct {
	Count     float64             `json:"count"`
	Failed    float64             `json:"failed"`
	Latencies [numBuckets]float32 `json:"latencies"`
}

func (s *sum) add(other *sum) {
	s.Count += other.Count
	s.Failed += other.Failed
	for n := range s.Latencies {
		s.Latencies[n] += other.Latencies[n]
	}
}

// p99 returns the upper bound of the bucket with the 99th percentile, or 0 if no latency was measured.
func (s *sum) p99() time.Duration {
	var total, above float64
	for _, count := range s.Latencies {
		total += float64(count)
	}
	for n, count := range slices.Backward(s.Latencies[:]) {
		if above += float64(count); above*100 > total {
			return bounds[n]
		}
	}
	return 0
}

// pairCalls is the sum of some reports about a pair. It has ages instead of times, because the clocks of the nodes differ.
type pairCalls struct {
	pair
	sum
	Oldest time.Duration `json:"oldest"` // since the earliest period began
	Newest time.Duration `json:"newest"` // since the last report arrived
}

func (p *pairCalls) merge(other *pairCalls) {
	p.add(&other.sum)
	p.Oldest, p.Newest = max(p.Oldest, other.Oldest), min(p.Newest, other.Newest)
}

// rate returns the calls per second in the time that the reports cover. The time after the last report counts only when the
// next report is overdue, because the calls have stopped then.
func (p *pairCalls) rate() float64 {
	covered := p.Oldest - min(p.Newest, ReportInterval)
	return p.Count / min(max(covered, minPeriod), Window).Seconds()
}

// summarize merges the calls of several nodes, and sorts them by caller and service.
func summarize(all []*pairCalls) []api.CallSummary {
	merged := map[pair]*pairCalls{}
	for _, p := range all {
		if first := merged[p.pair]; first != nil {
			first.merge(p)
		} else {
			merged[p.pair] = p
		}
	}
	list := make([]api.CallSummary, 0, len(merged))
	for _, p := range merged {
		list = append(list, api.CallSummary{
			From: p.From, To: p.To, Rate: p.rate(), Failed: p.Failed / p.Count, P99: registry.Duration(p.p99()),
		})
	}
	slices.SortFunc(list, func(a, b api.CallSummary) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return list
}

// callStore holds the reports that one node has received. Its methods are safe for concurrent use.
type callStore struct {
	mu      sync.Mutex
	slots   map[pair][]*slot // the oldest first; never empty
	bytes   int
	cleaned time.Time
}

// slot is the sum of the reports that arrived within [slotLength].
type slot struct {
	sum
	begin       time.Time // of the earliest period
	first, last time.Time // arrivals
}

// add stores valid reports, and drops those that exceed the budget of a registry with a number of instances.
func (c *callStore) add(reports []api.CallReport, instances int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.clean(now)
	for _, r := range reports {
		key := pair{r.From, r.To}
		slots := c.slots[key]
		if len(slots) == 0 || now.Sub(slots[len(slots)-1].first) >= slotLength {
			size := slotBytes
			if len(slots) == 0 {
				size += key.size()
			}
			if c.bytes+size > budget.CallReports.Bytes(instances) {
				continue
			}
			c.bytes += size
			slots = append(slots, &slot{begin: now, first: now})
			c.slots[key] = slots
		}
		s := slots[len(slots)-1]
		s.last = now
		if begin := now.Add(-time.Duration(r.Period)); begin.Before(s.begin) {
			s.begin = begin
		}
		s.Count += float64(r.Count)
		s.Failed += float64(r.Failed)
		for _, b := range r.Latencies {
			s.Latencies[bucketOf(time.Duration(b.UpTo))] += float32(b.Count)
		}
	}
}

// clean removes expired slots, at most once per second.
func (c *callStore) clean(now time.Time) {
	if now.Sub(c.cleaned) < time.Second {
		return
	}
	c.cleaned = now
	for key, slots := range c.slots {
		c.slots[key] = slices.DeleteFunc(slots, func(s *slot) bool { return now.Sub(s.first) >= Window })
		c.bytes -= slotBytes * (len(slots) - len(c.slots[key]))
		if len(c.slots[key]) == 0 {
			c.bytes -= key.size()
			delete(c.slots, key)
		}
	}
}

// of returns the calls from and to a service, or all calls if the name is empty.
func (c *callStore) of(service string) (calls []*pairCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.clean(now)
	for key, slots := range c.slots {
		if service != "" && key.From != service && key.To != service {
			continue
		}
		p := &pairCalls{pair: key, Newest: Window}
		for _, s := range slots {
			p.merge(&pairCalls{sum: s.sum, Oldest: now.Sub(s.begin), Newest: now.Sub(s.last)})
		}
		calls = append(calls, p)
	}
	return calls
}
