package incident

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/store/history"
)

const readInterval = callreport.MinReportInterval

// Config has what a [Detector] needs of its node.
type Config struct {
	Machine    *fsm.Machine
	HasLeader  func() bool   // whether this node receives new writes
	LeaderTerm func() uint64 // 0 unless this node may decide as the leader
	Propose    fsm.Propose   // fails unless this node is the leader
	Calls      *calls.Monitor
	Logger     *slog.Logger
}

// Detector follows the calls to all services.
type Detector struct {
	Config
	recent atomic.Pointer[Recent]

	// These fields belong to the goroutine of [Detector.Run].
	started  time.Time
	counters *calls.Reader
	trackers map[string]*tracker // by service
}

// Recent is what a [Detector] has counted within its window. Unlike the reports themselves, the
// counts outlive the node that received them, and are never dropped for lack of room. They are up to
// 5 s older.
type Recent struct {
	Failing    map[string]calls.Counts // by service; see [api.IsFailing]
	IsComplete bool                    // the detector has been running for the whole window
}

// NewDetector returns a detector that does not run yet.
func NewDetector(config Config) *Detector {
	d := &Detector{Config: config, trackers: map[string]*tracker{}}
	d.recent.Store(new(Recent))
	return d
}

// Recent returns the result of the latest reading, which must not be changed. It is safe for
// concurrent use.
func (d *Detector) Recent() Recent { return *d.recent.Load() }

// Run follows the calls until ctx ends. While its node is the leader, it records incidents, with at
// most one log entry in 5 s.
func (d *Detector) Run(ctx context.Context) {
	d.started = time.Now()
	d.counters = d.Calls.NewReader()
	for concurrent.Sleep(ctx, readInterval) {
		// Check for leadership before reading the history, which is then certain to contain the
		// records of all earlier leaders.
		isLeader := d.LeaderTerm() != 0
		p := d.periods()
		d.read(ctx, p)
		if isLeader {
			d.record(ctx, p)
		}
	}
}

func (d *Detector) periods() periods {
	instances := d.Machine.Catalog().State().Len()
	return periods{
		window: max(callreport.RecentWindow, d.Calls.ShortestWindow(instances)),
		// The time between two reports of a failing caller is no recovery.
		recovery: max(minRecovery, 2*d.Calls.NextReport(instances)),
	}
}

// read brings all trackers up to date with the history and the counters.
func (d *Detector) read(ctx context.Context, p periods) {
	increases := map[string]counts{}
	for _, c := range d.counters.Calls(ctx) {
		increases[c.Service] = increases[c.Service].plus(counts{calls: c.Count, failed: c.Failed})
	}
	latest := d.Machine.LatestIncidents()
	for service, incident := range latest {
		if incident.IsOpen() && d.trackers[service] == nil {
			d.trackers[service] = new(tracker)
		}
	}
	for _, service := range d.servicesToTrack(increases) {
		d.trackers[service] = new(tracker)
	}

	// Recovery does not progress without a leader. The outage could otherwise end before it is
	// recorded, and this node may be cut off from the reports.
	mayRecover := d.HasLeader()
	now := time.Now()
	recent := &Recent{Failing: map[string]calls.Counts{}, IsComplete: now.Sub(d.started) >= p.window}
	for service, t := range d.trackers {
		failing := t.update(reading{counts: increases[service], at: now}, latest[service], p.window)
		if !failing && mayRecover {
			t.countRecovery(p.recovery)
		}
		if sum := sumOf(t.recent); sum.areFailing() {
			recent.Failing[service] = calls.Counts{
				Calls:       float64(sum.calls),
				Failed:      float64(sum.failed),
				LastFailure: now.Sub(t.lastFailure()) + 2*readInterval, // at most, until the next reading
			}
		}
		if t.isIdle() {
			delete(d.trackers, service)
		}
	}
	d.recent.Store(recent)
}

// servicesToTrack returns the untracked services that are registered, or that are failing and have
// records in the history. A report can name any service, and invented names must take neither
// memory nor room in the history.
func (d *Detector) servicesToTrack(increases map[string]counts) (known []string) {
	state := d.Machine.Catalog().State()
	var unregistered []string
	for service, increase := range increases {
		switch {
		case d.trackers[service] != nil:
			continue
		case state.Service(service) != nil:
			known = append(known, service)
		case increase.areFailing():
			unregistered = append(unregistered, service)
		}
	}
	if len(unregistered) == 0 {
		return known
	}

	slices.Sort(unregistered)
	query := history.Query{Services: unregistered, UpTo: math.MaxUint64, Limit: math.MaxInt}
	for _, r := range d.Machine.Records(query).Records {
		known = append(known, r.Head().Service)
	}
	slices.Sort(known)
	return slices.Compact(known)
}

// record proposes the records that the history lacks. If they do not fit into one command, the
// oldest incidents go first.
func (d *Detector) record(ctx context.Context, p periods) {
	var records []history.Incident
	for service, t := range d.trackers {
		if next := t.nextRecord(service, p.recovery); next != nil {
			records = append(records, *next)
		}
	}
	if len(records) == 0 {
		return
	}
	slices.SortFunc(records, func(a, b history.Incident) int {
		return cmp.Or(cmp.Compare(a.Begin, b.Begin), cmp.Compare(a.Service, b.Service))
	})
	records = records[:min(len(records), fsm.MaxIncidents)]
	d.addCauses(ctx, records, p.window)

	ctx, cancel := context.WithTimeout(ctx, readInterval)
	defer cancel()
	if _, err := d.Propose(ctx, fsm.RecordIncidents{Incidents: records}); err != nil {
		d.Logger.Info("failed to record incidents, will retry", "error", err)
	}
}
