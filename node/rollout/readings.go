package rollout

import (
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// readInterval is the time between two readings. It matches how often callers report their calls to
// a service during its rollout.
const readInterval = callreport.MinReportInterval

// reading describes both sides during one [readInterval]. Rejected versions belong to neither.
type reading struct {
	tries        sides
	latencies    latencies
	unkeyedTries float64 // the part of tries that had no sticky key
	otherTries   float64 // those that belong to neither side
	isComplete   bool    // whether the tries are those of all nodes that run

	// These fields describe the end of the interval.
	canary          condition
	baselineHealthy bool    // whether the baseline has a healthy instance that callers can use
	share           float64 // the canary's share of traffic, in percent

	canaryCrashed, baselineCrashed bool
}

func (r *reading) hasBothSides() bool { return r.canary == healthy && r.baselineHealthy }

// condition is that of a version's best instance.
type condition int

const (
	gone       condition = iota // there is none
	waiting                     // in maintenance, or without a check result
	failing                     // failing a check, or with an expired lease
	uncallable                  // healthy, but without the mutual TLS that the service requires
	healthy
)

func conditionOf(instances catalog.VersionCount) condition {
	switch {
	case instances.Callable > 0:
		return healthy
	case instances.Healthy > 0:
		return uncallable
	case instances.Unhealthy > 0:
		return failing
	case instances.Running > 0:
		return waiting
	}
	return gone
}

// addInstances adds the health of the versions, and which of them have crashed.
func (r *reading) addInstances(rollouts registry.Rollouts, versions catalog.Versions, crashed map[string]bool) {
	canary := rollouts.Running().Version
	r.canary = conditionOf(versions[canary])
	r.baselineHealthy = versions.Baseline(rollouts).Callable > 0
	r.share = versions.CanaryShare(rollouts)
	r.canaryCrashed = crashed[canary]
	for version := range crashed {
		r.baselineCrashed = r.baselineCrashed || rollouts.InBaseline(version)
	}
}

// addTries adds new tries to the side of their version.
func (r *reading) addTries(rollouts registry.Rollouts, increases []calls.Increase) {
	for _, increase := range increases {
		hasVersion := increase.Result != api.ResultNoInstance
		switch {
		case hasVersion && rollouts.IsCanary(increase.Version):
			addToSide(&r.tries.canary, &r.latencies.canary, increase)
		case hasVersion && rollouts.InBaseline(increase.Version):
			addToSide(&r.tries.baseline, &r.latencies.baseline, increase)
		default:
			r.otherTries += float64(increase.Count)
			continue
		}
		r.unkeyedTries += float64(increase.Unkeyed)
	}
}

// addToSide adds tries that all have the same result. A stalled try counts only as stalled.
func addToSide(t *tries, latencies *histogram, increase calls.Increase) {
	timely, stalled := separateStalled(increase.Latencies)
	count := float64(increase.Count)
	stalled = min(stalled, count)
	t.count += count
	t.stalled += stalled
	switch {
	case increase.Result == api.ResultSuccess:
		t.successful += count - stalled
	case increase.Result == api.ResultClientError:
		t.clientErrors += count - stalled
	case increase.Result.Failed():
		t.failed += count - stalled
	}

	// Errors are fast, so they would make a working version look slow. Canceled tries count,
	// because hedged tries would otherwise hide a slow version.
	if increase.Result == api.ResultSuccess || increase.Result == api.ResultCanceled {
		latencies.add(&timely)
	}
}

// separateStalled divides latency buckets at [callreport.StallTime]. Callers report a stalled try
// as one with a latency above that limit.
func separateStalled(buckets []uint32) (timely histogram, stalled float64) {
	for bucket, count := range buckets {
		if callreport.UpperBound(bucket) > callreport.StallTime {
			stalled += float64(count)
		} else {
			timely[bucket] = float64(count)
		}
	}
	return timely, stalled
}

// maxDeregistered limits the memory of a [crashDetector].
const maxDeregistered = 10_000

// crashDetector finds crashes among the changes of a service's instances.
type crashDetector struct {
	crashed      map[string]bool   // the versions with a crash since the last call of take
	deregistered map[string]string // the last versions of the instances that were deregistered, by ID

	// Before onlyExitsUntil, only an exit that a process reports counts as a crash. The fault that
	// caused a leader change, such as a power cut, may have killed instances too. Which of them the
	// new leader notices depends on the order in which the machines boot, and says nothing about
	// the versions.
	onlyExitsUntil time.Time
}

func newCrashDetector() crashDetector {
	return crashDetector{crashed: map[string]bool{}, deregistered: map[string]string{}}
}

// observe records a change to an instance. It ignores copies from other sites.
func (d *crashDetector) observe(c operation.Change) {
	if c.Old == nil || sitecopy.Site(c.Old.ID) != "" {
		return
	}
	if d.isCrash(c) {
		d.crashed[c.Old.Version()] = true
	}
	if c.New == nil && len(d.deregistered) < maxDeregistered {
		d.deregistered[strings.Clone(c.Old.ID)] = strings.Clone(c.Old.Version())
	}
}

func (d *crashDetector) isCrash(c operation.Change) bool {
	alreadyCounted := c.Old.Status == registry.Unhealthy
	if alreadyCounted || c.Old.Maintenance.Enabled {
		return false
	}
	deregister, _ := c.Op.(operation.Deregister)
	switch {
	case deregister.Exit != nil:
		return deregister.Exit.Failed() // As in the history, an exit with status 0 is no crash.
	case time.Now().Before(d.onlyExitsUntil):
		return false
	case c.New != nil:
		turnedUnhealthy := c.Old.Status == registry.Healthy && c.New.Status == registry.Unhealthy
		// A new process has replaced one that died without deregistering, before its lease expired.
		restarted := c.New.Supersedes(c.Old.RegistrationID) && c.New.Version() == c.Old.Version()
		return turnedUnhealthy || restarted
	case deregister.RegistrationID != "":
		// The process has deregistered its own instance, and would have reported an unexpected
		// exit.
		return false
	default:
		// Other registrars do not know why an instance has stopped. A single stop may be a
		// scale-down or a restart, so only repeated stops of the same instance count.
		version, stoppedBefore := d.deregistered[c.Old.ID]
		return stoppedBefore && version == c.Old.Version()
	}
}

// take returns the versions that have crashed since the previous call.
func (d *crashDetector) take() map[string]bool {
	crashed := d.crashed
	d.crashed = map[string]bool{}
	return crashed
}
