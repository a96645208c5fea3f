package client

import (
	"cmp"
	"context"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

// Report tells the registry whether the application considers this instance healthy. An instance
// that is reported as [registry.Unhealthy] stays registered but is excluded from discovery.
//
// The report is also the result of each of the instance's ttl checks, and restarts their TTLs. An
// application with such a check must call Report more often than that TTL.
//
// Report blocks until the registry accepts the status or ctx is done. If ctx has no deadline,
// [Config.Timeout] applies. Even after Report returns an error, the client keeps retrying in the
// background until the registration or the client is closed. An invalid report is not retried.
//
// Whenever the client re-registers the instance, the latest status is part of that registration. The
// status does not carry over to another process that takes over the instance.
//
// The result of a ttl check is neither retried in the background nor resent, because the check must
// fail if the application stops reporting.
func (r *Registration) Report(ctx context.Context, status registry.Status, output string) error {
	report := registry.Report{Status: status, Output: output}.Normalize()
	return r.report(ctx, "", report, func(ctx context.Context, o *owner) error {
		err := o.reportInstance(ctx, &report)
		if err != nil {
			return err
		}
		for _, check := range o.wanted.document.Checks {
			if err == nil && check.Type == registry.CheckTTL {
				err = o.reportCheck(ctx, check.Name, report)
			}
		}
		return err
	})
}

// ReportCheck is like [Registration.Report], but sets only the result of the named check, whose
// status may also be [registry.Warning]. If the name is empty, it sets only the status of the
// instance itself. It returns [registry.ErrCheckNotFound] if the instance has no such check.
func (r *Registration) ReportCheck(ctx context.Context, name string, status registry.Status, output string) error {
	report := registry.Report{Status: status, Output: output}.Normalize()
	return r.report(ctx, name, report, func(ctx context.Context, o *owner) error {
		if name == "" {
			return o.reportInstance(ctx, &report)
		}
		return o.reportCheck(ctx, name, report)
	})
}

// report validates a report about a check, or about the instance if check is "". It then calls write
// in the goroutine of the owner.
func (r *Registration) report(
	ctx context.Context, check string, report registry.Report, write func(context.Context, *owner) error,
) (err error) {
	g, name := r.owner.group, r.owner.name
	ctx, end := g.tracer.start(ctx, "muster.Report", name.Service, name.ID)
	defer end(&err)
	ctx, cancel := g.calls.WithDefaultTimeout(ctx)
	defer cancel()

	err = report.Validate(check)
	if err == nil {
		err = r.whileOpen(ctx, func(o *owner) error {
			if g.ctx.Err() != nil {
				return ErrClosed
			}
			ctx, release := g.untilClosed(ctx)
			defer release()
			return write(ctx, o)
		})
	}
	if err != nil {
		return fmt.Errorf("report health of %s %s: %w", name.Service, name.ID, err)
	}
	return nil
}

func (o *owner) reportInstance(ctx context.Context, report *registry.Report) error {
	o.wantReport(report)
	return o.retryWhileRegistered(ctx, func(ctx context.Context) error {
		if o.confirmed.report == report { // It was part of a registration.
			return nil
		}
		return o.writeReport(ctx)
	})
}

func (o *owner) reportCheck(ctx context.Context, name string, report registry.Report) error {
	body := api.HealthReport{Check: name, Status: report.Status, Output: report.Output, RegistrationID: o.group.id}
	call := apiclient.ReportCheck(o.name.Service, o.name.ID, body)
	return o.retryWhileRegistered(ctx, func(ctx context.Context) error { return o.sendReport(ctx, call) })
}

// retryWhileRegistered is like [owner.retryWhileOpen], but registers the instance before each try if
// the registry does not have it.
func (o *owner) retryWhileRegistered(ctx context.Context, write func(context.Context) error) error {
	if o.successor != nil {
		return registry.ErrSuperseded
	}
	return o.retryWhileOpen(ctx, func(ctx context.Context) error {
		if o.lease == nil {
			if err := o.writeDocument(ctx); err != nil {
				return err
			}
		}
		return write(ctx)
	})
}

// writeReport tries once to write the wanted report.
func (o *owner) writeReport(ctx context.Context) error {
	report := o.wanted.report
	call := o.wantedReportCall()
	o.keys.report = cmp.Or(o.keys.report, apiclient.Key(call))
	err := o.sendReport(ctx, apiclient.WithKey(call, o.keys.report))
	switch {
	case err == nil:
		o.confirmed.report = report
	case isRefused(err) && !isSuperseded(err):
		o.keys.report = ""
		o.group.logger.Warn("registry rejected health report", "service", o.name.Service, "id", o.name.ID, "error", err)
	}
	return err
}

func (o *owner) wantedReportCall() apiclient.Call[registry.Instance] {
	report := o.wanted.report
	body := api.HealthReport{Status: report.Status, Output: report.Output, RegistrationID: o.group.id}
	return apiclient.ReportHealth(o.name.Service, o.name.ID, body)
}

// sendReport sends a report, and records what the response says about the registration.
func (o *owner) sendReport(ctx context.Context, call apiclient.Call[registry.Instance]) error {
	response, err := apiclient.Do(ctx, o.group.calls, call)
	switch {
	case err == nil:
		o.group.written(o.name.Service, response.Cluster, response.Body.ModifyIndex)
	case isSuperseded(err):
		o.markSuperseded()
	case isNotFound(err):
		o.markLost(ErrNotRegistered)
		return ErrNotRegistered // It is no refusal: the next try registers the instance first.
	}
	return err
}
