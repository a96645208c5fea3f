package client

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/registry"
)

// firstCallReport is the time from the first call to a service until the next report. The interval
// doubles from there up to the one that the node asks for, or else [callreport.ReportInterval].
const firstCallReport = 3 * time.Second

// lastReportTimeout limits how long the last report may delay [Client.Close].
const lastReportTimeout = time.Second

// CallCounter implements [lb.Source]. Applications should use [Client.RecordCall] instead.
func (c *Client) CallCounter() any {
	if c.counter == nil {
		return nil // A nil pointer would make an interface that is not nil.
	}
	return c.counter
}

// RecordCall records an outgoing call, so that the registry can show which applications use the
// service. The mesh and grpcresolver packages record their calls automatically; use RecordCall for
// other protocols. If the latency was not measured, pass a negative value.
//
// RecordCall does not block. The client reports aggregated counts at an interval chosen by the
// registry, between 5 seconds and one minute. Counts are lost if a report fails or if the client is
// closed before the next report.
func (c *Client) RecordCall(service string, latency time.Duration, failed bool) {
	c.counter.AddCall(registry.FoldName(service), latency, failed)
}

// reportCalls reports the recorded calls, and the callers of the listener, until ctx ends. Reports
// have requests of their own, so that they can't delay a heartbeat or make it fail.
func (c *Client) reportCalls(ctx context.Context) {
	var interval time.Duration
	var due, checkLeader <-chan time.Time // nil until the first call
	var rolloutsDue <-chan time.Time      // nil while all reports are frequent enough for a rollout
	var leader string                     // at the last report
	maxInterval := callreport.ReportInterval
	reportSoon := func() {
		if interval != firstCallReport { // Otherwise a series of reasons would postpone the report.
			interval = firstCallReport
			due = time.After(firstCallReport)
			checkLeader = time.Tick(firstCallReport)
		}
	}
	for {
		select {
		case <-ctx.Done():
			// Otherwise a service that only short jobs call would look idle to its rollout.
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastReportTimeout)
			c.reportRollouts(last)
			cancel()
			return
		case <-c.counter.ReportSoon:
			reportSoon()
		case <-checkLeader:
			if c.calls.Leader() != leader { // Reports go to the leader, and are lost if it stops.
				reportSoon()
			}
		case <-rolloutsDue:
			// A large registry asks for rare reports, and a bad version would keep its share for
			// several of them. So services with a running rollout are also reported in between.
			c.reportRollouts(ctx)
		case <-due:
			listeners, calls := c.registrations.listenerReports(), c.counter.TakeReports(c.caller())
			if len(listeners)+len(calls) > 0 {
				// A lost report does not prolong the interval, or the nodes would learn late of an outage.
				maxInterval = cmp.Or(c.sendReports(ctx, listeners, calls), maxInterval)
			}
			interval = min(2*interval, maxInterval)
			due = time.After(interval)
			leader = c.calls.Leader()
			rolloutsDue = nil
			if interval > callreport.MinReportInterval {
				rolloutsDue = time.Tick(callreport.MinReportInterval)
			}
		}
	}
}

// reportRollouts reports the calls to the services with a running rollout.
func (c *Client) reportRollouts(ctx context.Context) {
	c.sendReports(ctx, nil, c.counter.TakeRolloutReports(c.caller()))
}

// sendReports sends the reports in order, and drops the rest after a failure. It returns the
// report interval that the last response asks for, or else [callreport.ReportInterval], or 0 after a
// failure.
func (c *Client) sendReports(
	ctx context.Context, listeners []apiclient.Call[api.HeartbeatResponse], calls []api.CallReport,
) time.Duration {
	var response apiclient.Response[api.HeartbeatResponse]
	var err error
	for _, request := range listeners {
		if err == nil {
			response, err = apiclient.Do(ctx, c.calls, request)
		}
	}
	for _, batch := range traffic.Requests(calls) {
		if err == nil {
			response, err = c.sendCalls(ctx, batch)
		}
	}
	if err != nil {
		c.config.Logger.Debug("failed to send call report", "error", err)
		return 0
	}
	requested := time.Duration(response.Body.NextReport)
	if requested < callreport.MinReportInterval {
		return callreport.ReportInterval
	}
	return min(requested, callreport.ReportInterval)
}

// sendCalls sends one request. A node of version 0.1 refuses [api.TryReport.Unkeyed], and gets the
// reports again without it.
func (c *Client) sendCalls(
	ctx context.Context, reports []api.CallReport,
) (apiclient.Response[api.HeartbeatResponse], error) {
	response, err := apiclient.Do(ctx, c.calls, apiclient.ReportCalls(reports...))
	if !errors.Is(err, registry.ErrInvalid) {
		return response, err
	}
	for _, r := range reports {
		for n := range r.Tries {
			r.Tries[n].Unkeyed = 0
		}
	}
	return apiclient.Do(ctx, c.calls, apiclient.ReportCalls(reports...))
}

// caller returns the name of this application; see [Config.Caller].
func (c *Client) caller() string {
	c.registrations.mu.Lock()
	defer c.registrations.mu.Unlock()
	return cmp.Or(c.config.Caller, c.registrations.firstService, applicationName())
}

func applicationName() string {
	name := strings.ReplaceAll(filepath.Base(os.Args[0]), " ", "-")
	if !registry.ValidName(name) {
		return "unknown"
	}
	return name
}
