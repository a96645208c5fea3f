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
// Report blocks until the registry accepts the status or ctx is done. If ctx has no deadline,
// [Config.Timeout] applies. Even after Report returns an error, the client keeps retrying in the
// background until the registration or the client is closed. An invalid report is not retried.
//
// The client resends the latest status whenever it re-registers the instance. The status does not
// carry over to another process that takes over the instance.
func (r *Registration) Report(ctx context.Context, status registry.Status, output string) (err error) {
	g, name := r.owner.group, r.owner.name
	ctx, end := g.tracer.start(ctx, "muster.Report", name.Service, name.ID)
	defer end(&err)
	ctx, cancel := g.calls.WithDefaultTimeout(ctx)
	defer cancel()

	report := registry.Report{Status: status, Output: output}.Normalize()
	err = report.Validate("")
	if err == nil {
		err = r.whileOpen(ctx, func(o *owner) error { return o.report(ctx, &report) })
	}
	if err != nil {
		return fmt.Errorf("report health of %s %s: %w", name.Service, name.ID, err)
	}
	return nil
}

// report is the owner's part of [Registration.Report].
func (o *owner) report(ctx context.Context, report *registry.Report) error {
	if o.group.ctx.Err() != nil {
		return ErrClosed
	}
	ctx, release := o.group.untilClosed(ctx)
	defer release()

	o.wanted.report = report
	o.keys.report = ""
	if o.successor != nil {
		return registry.ErrSuperseded
	}
	return o.retryWhileOpen(ctx, func(ctx context.Context) error {
		if o.lease == nil {
			if err := o.writeDocument(ctx); err != nil {
				return err
			}
		}
		return o.writeReport(ctx)
	})
}

// writeReport tries once to write the wanted report.
func (o *owner) writeReport(ctx context.Context) error {
	report := o.wanted.report
	body := api.HealthReport{Status: report.Status, Output: report.Output, RegistrationID: o.group.id}
	call := apiclient.ReportHealth(o.name.Service, o.name.ID, body)
	o.keys.report = cmp.Or(o.keys.report, apiclient.Key(call))
	response, err := apiclient.Do(ctx, o.group.calls, apiclient.WithKey(call, o.keys.report))
	switch {
	case err == nil:
		o.confirmed.report = report
		o.group.written(o.name.Service, response.Cluster, response.Body.ModifyIndex)
	case isSuperseded(err):
		o.markSuperseded()
	case isNotFound(err):
		o.markLost(ErrNotRegistered)
		return ErrNotRegistered // It is no refusal: the next try registers the instance first.
	case isRefused(err):
		o.keys.report = ""
		o.group.logger.Warn("registry rejected health report", "service", o.name.Service, "id", o.name.ID, "error", err)
	}
	return err
}
