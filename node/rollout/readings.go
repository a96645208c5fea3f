package rollout

import (
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
)

// readInterval is also how often callers report a service during its rollout.
const readInterval = callreport.MinReportInterval

// reading is what has happened in one [readInterval]. It leaves out the other versions that the
// split lists, because the rollout does not replace them.
type reading struct {
	tries     groups
	latencies latencies

	healthyCanaries, healthyRest int // instances, at the end of the interval
	canaryCrashed, restCrashed   bool
}

// addInstances adds the health of the versions, and which of them have crashed.
func (r *reading) addInstances(p *registry.Policy, versions catalog.Versions, crashed map[string]bool) {
	r.healthyCanaries = versions[p.Rollout.Version].Healthy
	r.canaryCrashed = crashed[p.Rollout.Version]
	for version, count := range versions {
		if !p.Split.Lists(version) {
			r.healthyRest += count.Healthy
		}
	}
	for version := range crashed {
		if !p.Split.Lists(version) {
			r.restCrashed = true
		}
	}
}

// addTries adds new tries to the group of their version.
func (r *reading) addTries(p *registry.Policy, increases []calls.Increase) {
	for _, increase := range increases {
		switch {
		case increase.Result == api.ResultNoInstance: // It has no version.
		case increase.Version == p.Rollout.Version:
			addToGroup(&r.tries.canary, &r.latencies.canary, increase)
		case !p.Split.Lists(increase.Version):
			addToGroup(&r.tries.rest, &r.latencies.rest, increase)
		}
	}
}

func addToGroup(t *tries, latencies *histogram, increase calls.Increase) {
	t.count += float64(increase.Count)
	t.failed += float64(increase.Failed)
	if increase.Result == api.ResultSuccess {
		t.successful += float64(increase.Count)
	}
	if increase.Result == api.ResultClientError {
		t.clientErrors += float64(increase.Count)
	}

	// Errors are fast, so they would make a working version look slow. Canceled tries count, because
	// hedged tries would otherwise hide a slow version.
	if increase.Result == api.ResultSuccess || increase.Result == api.ResultCanceled {
		for bucket, count := range increase.Latencies {
			latencies[bucket] += float64(count)
		}
	}
}

// maxDeregistered limits the memory of a [crashDetector].
const maxDeregistered = 10_000

// crashDetector finds crashes among the changes of a service's instances.
type crashDetector struct {
	crashed      map[string]bool   // the versions with a crash since the last call of take
	deregistered map[string]string // the last versions of the instances that were deregistered, by ID
}

func newCrashDetector() crashDetector {
	return crashDetector{crashed: map[string]bool{}, deregistered: map[string]string{}}
}

func (d *crashDetector) observe(c operation.Change) {
	if c.Old == nil {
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
	if c.New != nil {
		turnedUnhealthy := c.Old.Status == registry.Healthy && c.New.Status == registry.Unhealthy
		// The earlier process has ended without a deregistration, and before its lease.
		restarted := c.New.Supersedes(c.Old.RegistrationID) && c.New.Version() == c.Old.Version()
		return turnedUnhealthy || restarted
	}

	if deregister, ok := c.Op.(operation.Deregister); ok && deregister.Exit != nil {
		return true
	}
	// Not every registrar knows why an instance has stopped. One stop is scaling down or a restart.
	version, stoppedBefore := d.deregistered[c.Old.ID]
	return stoppedBefore && version == c.Old.Version()
}

func (d *crashDetector) take() map[string]bool {
	crashed := d.crashed
	d.crashed = map[string]bool{}
	return crashed
}
