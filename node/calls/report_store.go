package calls

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/store/memlimit"
)

const (
	// A slot adds up the reports of a period. Short slots give more detail, but take five times the
	// memory. So a new record gets them only while its kind has fewer than maxShortSlotRecords
	// records.
	shortSlot           = Step
	longSlot            = time.Minute
	maxShortSlotRecords = 100

	// The memory of a slot without its buckets, of a bucket, and of a record without its texts and
	// slots; see package memlimit.
	slotBytes   = 128
	bucketBytes = 5
	recordBytes = 320
)

// kind says what a record counts.
type kind uint8

const (
	kindCalls    kind = iota // the calls of one caller
	kindTries                // the tries of all callers with one result at one version
	kindInstance             // the failed tries of all callers at one instance; Count has the successes
	numKinds

	// kindDropped is not the kind of a record. A total with it says that the others are incomplete.
	kindDropped = numKinds

	// Neither is kindUptime. The field Oldest of its total says for how long the node has kept reports.
	kindUptime = numKinds + 1
)

// key identifies a record.
type key struct {
	Service string `json:"service"` // the service that was called
	Name    string `json:"name"`    // of the caller, the version or the instance

	// Only records of kindCalls have these fields.
	Identity  string `json:"identity,omitempty"`
	Encrypted bool   `json:"encrypted,omitempty"`

	// Only records of kindTries have this field.
	Result api.Result `json:"result,omitempty"`

	Kind kind `json:"kind"`
}

// sum is the sum of reports. Its numbers are floats, so they can't overflow.
type sum struct {
	Count     float64   `json:"count"`
	Failed    float64   `json:"failed"`
	Retries   float64   `json:"retries"`
	Latencies histogram `json:"latencies"`

	// Only sums of kindInstance have these fields; see [api.InstanceFailures].
	Elsewhere       float64 `json:"elsewhere,omitempty"`
	AtOtherVersions float64 `json:"at_other_versions,omitempty"`
}

// add adds a share of another sum, from 0 to 1.
func (s *sum) add(other *sum, share float64) {
	s.Count += other.Count * share
	s.Failed += other.Failed * share
	s.Retries += other.Retries * share
	s.Elsewhere += other.Elsewhere * share
	s.AtOtherVersions += other.AtOtherVersions * share
	s.Latencies.add(&other.Latencies, share)
}

// slot is the sum of what was reported for the time from Begin to End.
type slot struct {
	sum
	Begin time.Time `json:"begin"`
	End   time.Time `json:"end"`
}

// parts divides the slot at the multiples of a length. It yields each part, with the multiple at or
// before its beginning. The calls are shared in proportion to time, because a report does not say
// when they were made.
func (s *slot) parts(length time.Duration) iter.Seq2[time.Time, *slot] {
	return func(yield func(time.Time, *slot) bool) {
		for start := s.Begin.Truncate(length); start.Before(s.End); start = start.Add(length) {
			part := slot{Begin: later(s.Begin, start), End: earlier(s.End, start.Add(length))}
			share := float64(part.End.Sub(part.Begin)) / float64(s.End.Sub(s.Begin))
			part.add(&s.sum, share)
			if !yield(start, &part) {
				return
			}
		}
	}
}

func (s *slot) merge(other *slot) {
	s.add(&other.sum, 1)
	s.Begin = earlier(s.Begin, other.Begin)
	s.End = later(s.End, other.End)
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }
func later(a, b time.Time) time.Time   { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

// record holds what was reported for one key, over time.
type record struct {
	key
	client  string // the client that reported the key first; the record's memory counts for it
	created time.Time

	length time.Duration // Each slot lies between two consecutive multiples of this length.
	slots  []*slot       // never empty

	// period is the longest period of the recent reports. At the time overdue, the client that has
	// sent that report should have sent the next one.
	period  time.Duration
	overdue time.Time

	// Only records of kindInstance have these fields.
	cause        string
	failingUntil time.Time
	failedBy     time.Time // the tries for which callers name the instance as failing ended by then
}

func (r *record) size() int {
	size := recordBytes + len(r.Service) + len(r.Name) + len(r.Result) + len(r.Identity)
	if r.Kind == kindInstance {
		size += callreport.MaxText
	}
	for _, s := range r.slots {
		size += slotBytes + bucketBytes*len(s.Latencies.Counts)
	}
	return size
}

func (r *record) add(report *slot) {
	if period := report.End.Sub(report.Begin); period >= r.period || report.End.After(r.overdue) {
		r.period = period
		r.overdue = report.End.Add(period + reportDelay)
	}
	for start, part := range report.parts(r.length) {
		r.addPart(start, part)
	}
}

func (r *record) addPart(start time.Time, part *slot) {
	for _, s := range slices.Backward(r.slots) {
		if !s.Begin.Before(start) && s.Begin.Sub(start) < r.length {
			s.merge(part)
			return
		}
	}
	r.slots = append(r.slots, new(*part))
}

// noteFailingTries updates failedBy for a report that names an instance as failing. A caller repeats
// that without new tries until one succeeds, so the failures can be much older than the report.
func (r *record) noteFailingTries(i api.InstanceFailures, now time.Time, period time.Duration) {
	switch {
	case i.FailedTries > 0:
		r.failedBy = now
	case r.failedBy.IsZero(): // They were reported to another node.
		r.failedBy = now.Add(-period)
	}
}

// store holds the reports that one node has received, for display. It drops records if they exceed
// its memory limit. The methods that lock mu are safe for concurrent use.
type store struct {
	created time.Time
	dropped atomic.Uint64 // the number of records

	mu        sync.Mutex
	records   map[key]*record
	byKind    [numKinds]int // the number of records
	bytes     int
	cleaned   time.Time
	droppedAt time.Time
}

// add stores valid reports of a client. The number of registered instances determines the memory
// limit.
func (s *store) add(client string, reports []api.CallReport, instances int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clean()
	for _, r := range reports {
		s.addReport(client, r)
		if limit := memlimit.CallReports.Bytes(instances); s.bytes > limit {
			// An eviction has to sort all records, so it frees more than is needed now.
			s.evict(limit - limit/8)
		}
	}
}

func (s *store) addReport(client string, report api.CallReport) {
	now := time.Now().Round(0) // Slots follow the wall clock, so that all nodes divide the time alike.
	period := time.Duration(report.Period)
	add := func(k key, figures sum) *record {
		k.Service = report.To
		r := s.recordOf(k, client)
		s.bytes -= r.size()
		r.add(&slot{sum: figures, Begin: now.Add(-period), End: now})
		s.bytes += r.size()
		return r
	}

	if report.Count > 0 { // Otherwise the report was sent for its stalled tries.
		caller := key{Kind: kindCalls, Name: report.From, Identity: report.Identity, Encrypted: report.Encrypted}
		add(caller, sum{
			Count:     float64(report.Count),
			Failed:    float64(report.Failed),
			Retries:   float64(report.Retries),
			Latencies: histogramOf(report.Latencies),
		})
	}

	for _, t := range report.Tries {
		if t.Stalled { // Callers report these tries again when they end.
			continue
		}
		var failed uint64
		if t.Result.Failed() {
			failed = t.Count
		}
		k := key{Kind: kindTries, Name: t.Version, Result: t.Result}
		add(k, sum{Count: float64(t.Count), Failed: float64(failed), Latencies: histogramOf(t.Latencies)})
	}

	for _, i := range report.Instances {
		r := add(key{Kind: kindInstance, Name: i.ID}, sum{
			Failed:          float64(i.FailedTries),
			Count:           float64(i.Successes),
			Elsewhere:       float64(i.SuccessesElsewhere),
			AtOtherVersions: float64(i.SuccessesAtOtherVersions),
		})
		if i.FailedTries > 0 || r.cause == "" {
			r.cause = i.Cause
		}
		if i.Failing {
			// If the instance keeps failing, the next report says so again. That report comes
			// within two periods, because the interval of a client at most doubles.
			r.failingUntil = later(r.failingUntil, now.Add(2*period+reportDelay))
			r.noteFailingTries(i, now, period)
		}
	}
}

// recordOf returns the record of a key. It creates the record if it is missing.
func (s *store) recordOf(k key, client string) *record {
	r := s.records[k]
	if r == nil {
		r = &record{key: k, client: client, created: time.Now(), length: longSlot}
		if s.byKind[k.Kind] < maxShortSlotRecords {
			r.length = shortSlot
		}
		s.records[k] = r
		s.byKind[k.Kind]++
		s.bytes += r.size()
	}
	return r
}

func (s *store) remove(r *record) {
	delete(s.records, r.key)
	s.byKind[r.Kind]--
	s.bytes -= r.size()
}

// evict repeatedly removes the newest record of the client that holds the most memory, until at
// most maxBytes are left.
func (s *store) evict(maxBytes int) {
	records := slices.SortedFunc(maps.Values(s.records), func(a, b *record) int { return a.created.Compare(b.created) })
	byClient := map[string]int{}
	held := map[*record]int{} // the bytes of a record and of the older records of its client
	for _, r := range records {
		byClient[r.client] += r.size()
		held[r] = byClient[r.client]
	}
	slices.SortFunc(records, func(a, b *record) int { return cmp.Compare(held[b], held[a]) })
	for n := 0; s.bytes > maxBytes; n++ {
		s.remove(records[n])
		s.dropped.Add(1)
	}
	s.droppedAt = time.Now()
}

// clean removes expired slots, at most once per second.
// It also removes slots that end in the future, which exist after the clock was set back.
func (s *store) clean() {
	now := time.Now()
	if now.Sub(s.cleaned) < time.Second {
		return
	}
	s.cleaned = now

	outsideWindow := func(old *slot) bool { return now.Sub(old.End) >= callreport.Window || old.End.After(now) }
	for _, r := range s.records {
		s.bytes -= r.size()
		r.slots = slices.DeleteFunc(r.slots, outsideWindow)
		s.bytes += r.size()
		if len(r.slots) == 0 {
			s.remove(r)
		}
	}
}

// query selects the records about the calls from and to a service, or all if the name is empty.
type query struct {
	Service string        `json:"service"`
	Window  time.Duration `json:"window"`

	// These fields narrow the selection only to save work. Nodes of release 0.1 ignore them.
	Services []string `json:"services,omitempty"` // sorted; like Service, for several
	Failures bool     `json:"failures,omitempty"` // only records with failures
}

func (q query) selects(r *record, now time.Time) bool {
	isRecentFailure := func(s *slot) bool { return s.Failed > 0 && now.Sub(s.End) < q.Window }
	if q.Failures {
		return now.Before(r.failingUntil) || slices.ContainsFunc(r.slots, isRecentFailure)
	}
	return q.names(r.Service) || (r.Kind == kindCalls && q.names(r.Name))
}

func (q query) names(service string) bool {
	if len(q.Services) > 0 {
		_, found := slices.BinarySearch(q.Services, service)
		return found
	}
	return q.Service == "" || q.Service == service
}

// totals adds up the slots of each selected record that end within the window.
func (s *store) totals(q query) (totals []*total) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clean()
	now := time.Now()
	for _, r := range s.records {
		if !q.selects(r, now) {
			continue
		}
		t := &total{key: r.key, Newest: q.Window, Cause: r.cause, Failing: now.Before(r.failingUntil)}
		if t.Failing {
			t.FailingAge = now.Sub(r.failedBy)
		}
		for _, part := range r.slots {
			if age := now.Sub(part.End); age < q.Window {
				t.noteFailure(part.Failed, age)
				t.add(&part.sum, 1)
				t.Oldest = max(t.Oldest, now.Sub(part.Begin))
				t.Newest = min(t.Newest, age)
			}
		}
		if t.Newest < q.Window {
			totals = append(totals, t)
		}
	}
	if q.Failures {
		totals = append(totals, &total{Kind: kindUptime, Oldest: now.Sub(s.created)})
	}
	if now.Sub(s.droppedAt) < q.Window {
		totals = append(totals, &total{Kind: kindDropped})
	}
	return totals
}
