// Package health runs health checks for the instances in an in-memory registry.
//
// [Checker] is intended for use within a single process. Related packages:
//
//   - health/check distributes checks across the nodes of a cluster.
//   - health/probe runs a single check against one instance.
//   - health/lease manages the leases of instances that send heartbeats.
package health

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// updateInterval limits how often a [Checker] looks for changed instances, because it reads all
// instances each time.
const updateInterval = 10 * time.Millisecond

// Checker runs health checks for the instances in an in-memory registry and reports the results to
// that registry.
type Checker struct {
	registry *registry.Registry
	check    registry.Check
	running  atomic.Bool
}

// New returns a Checker that runs the checks defined by each instance in reg. Instances that define
// no checks are given a default check, which sends GET /health to the instance once per interval
// and expects a 2xx response within the timeout.
//
// The first result sets the initial status. After that, three consecutive failures mark an instance
// as unhealthy, and a single success marks it as healthy. If [registry.Registry.ReportHealth] has
// been used to mark an instance as unhealthy or unknown, passing checks do not override that
// status.
//
// The interval defaults to 10 seconds and the timeout to 2 seconds. Pass zero or a negative value
// to use the default. The timeout is capped at the interval.
func New(reg *registry.Registry, interval, timeout time.Duration) *Checker {
	template := registry.Instance{Checks: []registry.Check{{
		Type:     registry.CheckHTTP,
		Interval: registry.Duration(max(interval, 0)),
		Timeout:  registry.Duration(max(timeout, 0)),
	}}}
	c := template.Normalize().Checks[0]
	c.Name = "" // The results of a check without a name are reports about the instance itself.
	c.Timeout = min(c.Timeout, c.Interval)
	return &Checker{registry: reg, check: c}
}

// Start runs the checks and blocks until ctx is done, at which point it returns nil. It returns an
// error if the checker is already running.
//
// Checks may connect to loopback and private addresses, but not to link-local addresses. A check
// that targets a forbidden address has the status [registry.Unknown].
func (c *Checker) Start(ctx context.Context) error {
	if c.running.Swap(true) {
		return errors.New("checker is already running")
	}
	defer c.running.Store(false)

	prober := probe.New(probe.Config{Guard: probe.Guard{Loopback: true, AnyBody: true}})
	defer prober.Close()
	scheduler := check.NewScheduler(check.SchedulerConfig{Prober: prober, Report: c.report, Default: &c.check})

	stopUpdates := concurrent.Start(ctx, func(ctx context.Context) {
		for instances := range c.registry.WatchAll(ctx) {
			scheduler.SetInstances(slices.Values(instances))
			concurrent.Sleep(ctx, updateInterval)
		}
	})
	defer stopUpdates()
	scheduler.Run(ctx)
	return nil
}

func (c *Checker) report(_ context.Context, r check.Run) {
	i, err := c.registry.Instance(r.Instance.Service, r.Instance.ID)
	if err != nil || i.Incarnation != r.Instance.Incarnation {
		return // The instance has changed since the check began.
	}

	// Repeated results are reported too, because only the registry knows whether a report changes
	// anything. The scheduler gets its instances from a watch, which does not deliver a change of
	// the output alone. The errors are ignored: a report fails if the instance was just
	// deregistered.
	report := registry.Report{Status: r.Status, Output: r.Result.Output}
	switch {
	case r.Check.Name != "":
		_ = c.registry.ReportHealth(i.Service, i.ID, r.Check.Name, report)
	case r.Status == registry.Unknown && r.Result.Outcome != probe.Forbidden:
		// An instance without a report counts as healthy, and a fault of this process must not
		// change that.
	case i.Reported.Status != r.Instance.Reported.Status:
		// The scheduler has derived the result from an outdated status, so the result may only
		// repeat a manual report that has just ended.
	default:
		if r.Status == registry.Warning {
			report.Status = registry.Healthy // Only checks can have warnings.
		}
		_ = c.registry.ReportDefaultCheck(i.Service, i.ID, report)
	}
}
