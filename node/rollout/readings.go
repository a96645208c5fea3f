package rollout

import (
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/registry/sitecopy"
	"github.com/musterhq/muster/store/catalog"
)

// readInterval is also how often callers report a service during its rollout.
const readInterval = callreport.MinReportInterval

// reading is what has happened in one [readInterval]. It leaves out the rejected versions.
type reading struct {
	tries     sides
	latencies latencies

	// At the end of the interval: whether each side has a healthy instance, and the canary's share in percent.
	canaryHealthy, baselineHealthy bool
	share                          float64

	canaryCrashed, baselineCrashed bool
}

// addInstances adds the health of the versions, and which of them have crashed.
func (r *reading) addInstances(rollouts registry.Rollouts, versions catalog.Versions, crashed map[string]bool) {
	canary := rollouts.Running().Version
	r.canaryHealthy = versions[canary].Healthy > 0
	r.baselineHealthy = versions.Baseline(rollouts).Healthy > 0
	r.share = versions.CanaryShare(rollouts)
	r.canaryCrashed = crashed[canary]
	for version := range crashed {
		r.baselineCrashed = r.baselineCrashed || rollouts.InBaseline(version)
	}
}

// addTries adds new tries to the side of their version.
func (r *reading) addTries(rollouts registry.Rollouts, increases []calls.Increase) {
	for _, increase := range increases {
		switch {
		case increase.Result == api.ResultNoInstance: // It has no version.
		case rollouts.IsCanary(increase.Version):
			addToSide(&r.tries.canary, &r.latencies.canary, increase)
		case rollouts.InBaseline(increase.Version):
			addToSide(&r.tries.baseline, &r.latencies.baseline, increase)
		}
	}
}

func addToSide(t *tries, latencies *histogram, increase calls.Increase) {
	var h histogram
	var stalled float64
	for bucket, count := range increase.Latencies {
		if callreport.UpperBound(bucket) > callreport.StallTime {
			stalled += float64(count)
		} else {
			h[bucket] = float64(count)
		}
	}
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

	// Errors are fast, so they would make a working version look slow. Canceled tries count, because
	// hedged tries would otherwise hide a slow version.
	if increase.Result == api.ResultSuccess || increase.Result == api.ResultCanceled {
		latencies.add(&h)
	}
}

// maxDeregistered limits the memory of a [crashDetector].
const maxDeregistered = 10_000

// crashDetector finds crashes among the changes of a service's instances.
type crashDetector struct {
	crashed      map[string]bool   // the versions with a crash since the last call of take
	deregistered map[string]string // the last versions of the instances that were deregistered, by ID

	// Before onlyExitsUntil, only an exit that a process reports is a crash. The fault that has brought a new
	// leader, such as a power cut, may have ended instances too. Which of them the leader notices depends on
	// the order in which the machines boot, and says nothing about the versions.
	onlyExitsUntil time.Time
}

func newCrashDetector() crashDetector {
	return crashDetector{crashed: map[string]bool{}, deregistered: map[string]string{}}
}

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
	if time.Now().Before(d.onlyExitsUntil) {
		return deregister.Exit != nil
	}
	if c.New != nil {
		turnedUnhealthy := c.Old.Status == registry.Healthy && c.New.Status == registry.Unhealthy
		// The earlier process has ended without a deregistration, and before its lease.
		restarted := c.New.Supersedes(c.Old.RegistrationID) && c.New.Version() == c.Old.Version()
		return turnedUnhealthy || restarted
	}

	if deregister.Exit != nil || deregister.RegistrationID != "" {
		return deregister.Exit != nil // A process that deregisters its own instance says whether it has crashed.
	}
	// Other registrars do not know why an instance has stopped. One stop is scaling down or a restart.
	version, stoppedBefore := d.deregistered[c.Old.ID]
	return stoppedBefore && version == c.Old.Version()
}

func (d *crashDetector) take() map[string]bool {
	crashed := d.crashed
	d.crashed = map[string]bool{}
	return crashed
}
