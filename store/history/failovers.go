package history

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/store/codec"
)

// maxSites limits [Failover.Sites].
const maxSites = 5

// Failover is the record of the beginning or the end of a failover. A failover begins when a
// service gets its first discoverable copy of an instance from another site, and ends when it loses
// the last one. The record of the end repeats the beginning, which retention may remove first.
type Failover struct {
	Header
	Ended bool

	// Begin is the time of the first record, in nanoseconds since 1970. It is 0 if a limit had
	// removed that record before the end.
	Begin int64

	Sites []string // of the first copies and, after the end, of the last ones; sorted

	// RemoteOnly means that the history had no instance of the service at this site, so nothing has
	// failed here.
	RemoteOnly bool
}

// copyDelta returns how a change affects the number of discoverable copies: -1, 0 or 1.
func copyDelta(c operation.Change) (delta int) {
	if sitecopy.Serves(c.New) {
		delta++
	}
	if sitecopy.Serves(c.Old) {
		delta--
	}
	return delta
}

// RecordFailovers adds the failovers that the changes of one command have begun or ended to the
// newest history. healthyCopies returns how many discoverable copies a service has after the
// changes.
func (x *Index) RecordFailovers(
	history History, o Origin, changes iter.Seq[operation.Change], healthyCopies func(service string) int,
) History {
	deltas := map[string]int{}
	sites := map[string][]string{}
	for change := range changes {
		if delta := copyDelta(change); delta != 0 {
			i := change.Instance()
			deltas[i.Service] += delta
			sites[i.Service] = append(sites[i.Service], sitecopy.Site(i.ID))
		}
	}
	if len(deltas) == 0 {
		return history
	}

	for _, service := range slices.Sorted(maps.Keys(deltas)) {
		after := healthyCopies(service)
		before := after - deltas[service]
		if (before == 0) != (after == 0) {
			f := &Failover{Header: o.header(strings.Clone(service)), Ended: after == 0, Sites: sites[service]}
			history = x.addFailover(history, f, o.Instances)
		}
	}
	return history
}

// addFailover completes a record with what the history knows, and adds it.
func (x *Index) addFailover(history History, f *Failover, instances int) History {
	x.mu.Lock()
	defer x.mu.Unlock()
	f.RemoteOnly = !x.known.hasInstances(f.Service)
	latest, _ := x.latest(history, budgetFailovers, f.Service).(*Failover)
	switch {
	case !f.Ended:
		f.Begin = f.Time
	case latest != nil && !latest.Ended:
		f.Begin = latest.Begin
		f.RemoteOnly = latest.RemoteOnly
		f.Sites = append(f.Sites, latest.Sites...)
	}

	all := slices.Compact(slices.Sorted(slices.Values(f.Sites)))
	f.Sites = nil
	for _, site := range all[:min(len(all), maxSites)] {
		f.Sites = append(f.Sites, strings.Clone(site))
	}
	return x.addWithinLimits(history, f, instances)
}

// LatestFailover returns the latest record of a service's failovers, or nil. Do not change it.
func (x *Index) LatestFailover(history History, service string) *Failover {
	x.mu.Lock()
	defer x.mu.Unlock()
	latest, _ := x.latest(history, budgetFailovers, service).(*Failover)
	return latest
}

func (*Failover) budget() budget     { return budgetFailovers }
func (f *Failover) isComplete() bool { return len(f.Sites) > 0 }
func (f *Failover) size() int        { return failoverBytes + sizeOfStrings(f.Sites) }

func (f *Failover) fields(c *codec.Coder) {
	codec.Bool(c, 1, "ended", &f.Ended)
	codec.Number(c, 2, "begin", &f.Begin)
	codec.Strings(c, 3, "sites", &f.Sites)
	codec.Bool(c, 4, "remote_only", &f.RemoteOnly)
}
