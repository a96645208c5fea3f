package traffic

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/memlimit"
	"github.com/musterhq/muster/registry"
)

const (
	// Window is how long a node keeps a report.
	Window = 5 * time.Minute

	// ReportInterval is the time between two reports of a client, unless the node asks for a shorter one.
	ReportInterval = time.Minute

	// MinReportInterval is the shortest interval that a node asks for.
	MinReportInterval = 5 * time.Second

	// A slot adds up the calls of a pair in a period. The first pairs get short slots, which take five times the memory.
	shortSlot, longSlot = Step, time.Minute
	maxShortSlotPairs   = 100

	// The memory of a slot, and of a pair without its names and slots; see package memlimit.
	slotBytes = 400
	pairBytes = 288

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

// add adds a share of another sum, from 0 to 1.
func (s *sum) add(other *sum, share float64) {
	s.Count += other.Count * share
	s.Failed += other.Failed * share
	for n := range s.Latencies {
		s.Latencies[n] += other.Latencies[n] * float32(share)
	}
}

// rounded returns a number with six significant digits. That hides the rounding errors of shares.
func rounded(x float64) float64 {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'g', 6, 64), 64)
	return x
}

// p99 returns the upper bound of the bucket with the 99th percentile, or 0 if no latency was measured.
func (s *sum) p99() time.Duration {
	var total, above float64
	for _, count := range s.Latencies {
		total += float64(count)
	}
	for n, count := range slices.Backward(s.Latencies[:]) {
		if above += float64(count); above*100 > total*1.0001 { // Exactly 1% is not enough, even after rounding errors.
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
	p.add(&other.sum, 1)
	p.Oldest, p.Newest = max(p.Oldest, other.Oldest), min(p.Newest, other.Newest)
}

// rate returns the calls per second in the time that the reports cover. The time after the last report counts only when the
// next report is overdue, because the calls have stopped then.
func (p *pairCalls) rate() float64 {
	covered := p.Oldest - min(p.Newest, ReportInterval)
	return p.Count / max(covered, minPeriod).Seconds()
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
			From: p.From, To: p.To, Rate: rounded(p.rate()), Failed: rounded(p.Failed / p.Count), P99: registry.Duration(p.p99()),
		})
	}
	slices.SortFunc(list, func(a, b api.CallSummary) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return list
}

// slot is the sum of the calls from Begin to End.
type slot struct {
	sum
	Begin time.Time `json:"begin"`
	End   time.Time `json:"end"`
}

// parts divides the slot at the multiples of a length. It yields the multiple at or before each part, and the part. The calls
// are shared in proportion to time, because a report does not say when they were made.
func (s *slot) parts(length time.Duration) iter.Seq2[time.Time, *slot] {
	return func(yield func(time.Time, *slot) bool) {
		for start := s.Begin.Truncate(length); start.Before(s.End); start = start.Add(length) {
			part := slot{Begin: later(s.Begin, start), End: earlier(s.End, start.Add(length))}
			part.add(&s.sum, float64(part.End.Sub(part.Begin))/float64(s.End.Sub(s.Begin)))
			if !yield(start, &part) {
				return
			}
		}
	}
}

func (s *slot) merge(other *slot) {
	s.add(&other.sum, 1)
	s.Begin, s.End = earlier(s.Begin, other.Begin), later(s.End, other.End)
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }
func later(a, b time.Time) time.Time   { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

// callStore holds the reports that one node has received. Its methods are safe for concurrent use.
type callStore struct {
	mu      sync.Mutex
	pairs   map[pair]*pairSlots
	bytes   int
	cleaned time.Time
}

type pairSlots struct {
	pair
	client  string // has reported the pair first, and is charged for it
	created time.Time

	length time.Duration // Each slot lies between two multiples of it.
	slots  []*slot       // never empty

	// The longest period of the recent reports, and when the next report of that client is overdue.
	period  time.Duration
	overdue time.Time
}

// add stores valid reports of a client, within the size limit for a registry with a number of instances.
func (c *callStore) add(client string, reports []api.CallReport, instances int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clean()
	now := time.Now().Round(0) // Slots follow the wall clock, so that all nodes divide the time alike.
	for _, r := range reports {
		key, period := pair{r.From, r.To}, time.Duration(r.Period)
		report := slot{sum: sum{Count: float64(r.Count), Failed: float64(r.Failed)}, Begin: now.Add(-period), End: now}
		for _, b := range r.Latencies {
			report.Latencies[bucketOf(time.Duration(b.UpTo))] += float32(b.Count)
		}
		p := c.pairs[key]
		if p == nil {
			p = &pairSlots{pair: key, client: client, created: time.Now(), length: longSlot}
			if len(c.pairs) < maxShortSlotPairs {
				p.length = shortSlot
			}
			c.pairs[key] = p
			c.bytes += key.size()
		}
		if period >= p.period || now.After(p.overdue) {
			p.period, p.overdue = period, now.Add(period+reportDelay)
		}
		for start, part := range report.parts(p.length) {
			c.addPart(p, start, part)
		}
		if limit := memlimit.CallReports.Bytes(instances); c.bytes > limit {
			c.evict(limit - limit/8) // It frees more than is needed, because it has to sort all pairs.
		}
	}
}

func (c *callStore) addPart(p *pairSlots, start time.Time, part *slot) {
	for _, s := range slices.Backward(p.slots) {
		if !s.Begin.Before(start) && s.Begin.Sub(start) < p.length {
			s.merge(part)
			return
		}
	}
	c.bytes += slotBytes
	p.slots = append(p.slots, new(*part))
}

// evict removes the newest pair of the client that holds most, until at most maxBytes are left.
func (c *callStore) evict(maxBytes int) {
	size := func(p *pairSlots) int { return p.size() + slotBytes*len(p.slots) }
	pairs := slices.SortedFunc(maps.Values(c.pairs), func(a, b *pairSlots) int { return a.created.Compare(b.created) })
	byClient := map[string]int{}
	held := map[*pairSlots]int{} // the bytes of a pair and of the older pairs of its client
	for _, p := range pairs {
		byClient[p.client] += size(p)
		held[p] = byClient[p.client]
	}
	slices.SortFunc(pairs, func(a, b *pairSlots) int { return cmp.Compare(held[b], held[a]) })
	for n := 0; c.bytes > maxBytes; n++ {
		c.bytes -= size(pairs[n])
		delete(c.pairs, pairs[n].pair)
	}
}

// clean removes expired slots, at most once per second. Slots are in the future if the clock was set back.
func (c *callStore) clean() {
	now := time.Now()
	if now.Sub(c.cleaned) < time.Second {
		return
	}
	c.cleaned = now
	for key, p := range c.pairs {
		before := len(p.slots)
		p.slots = slices.DeleteFunc(p.slots, func(s *slot) bool { return now.Sub(s.End) >= Window || s.End.After(now) })
		c.bytes -= slotBytes * (before - len(p.slots))
		if len(p.slots) == 0 {
			c.bytes -= key.size()
			delete(c.pairs, key)
		}
	}
}

// of returns the calls from and to a service, or all calls if the name is empty.
func (c *callStore) of(service string) (calls []*pairCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clean()
	now := time.Now()
	for key, stored := range c.pairs {
		if service != "" && key.From != service && key.To != service {
			continue
		}
		p := &pairCalls{pair: key, Newest: Window}
		for _, s := range stored.slots {
			p.merge(&pairCalls{sum: s.sum, Oldest: now.Sub(s.Begin), Newest: now.Sub(s.End)})
		}
		calls = append(calls, p)
	}
	return calls
}
