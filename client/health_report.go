package client

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// Report reports the health of the instance. With [registry.Unhealthy], the instance is no longer
// discovered, but stays registered. If the instance has to be registered again, the client resends
// the last report. It also does so if Report returns an error, unless the registry refused the
// report.
func (r *Registration) Report(ctx context.Context, status registry.Status, output string) (err error) {
	ctx, end := r.group.tracer.start(ctx, "muster.Report", r.name.Service, r.name.ID)
	defer end(&err)
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	r.group.mu.Lock()
	previous := r.report
	r.report = &api.HealthReport{Status: status, Output: output, RegistrationID: r.group.id}
	r.group.mu.Unlock()
	if err := r.sendReport(ctx, previous); err != nil {
		return fmt.Errorf("report %s %s: %w", r.name.Service, r.name.ID, err)
	}
	return nil
}

// sendReport sends the last report. If the registry refuses its content, fallback takes its place.
// The caller must have locked r.
func (r *Registration) sendReport(ctx context.Context, fallback *api.HealthReport) error {
	_, err := apiclient.Do(ctx, r.group.calls, apiclient.ReportHealth(r.name.Service, r.name.ID, *r.report))
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.reportPending = err != nil
	switch {
	case isSuperseded(err):
		if r.wasRegistered() { // Otherwise the instance is still that of an older process.
			r.superseded()
		}
	case isRefused(err) && !isNotFound(err):
		r.report = fallback
		r.reportPending = false
	}
	return err
}
