package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

// keepUntilSignal keeps an instance registered until ctx ends.
func (p *program) keepUntilSignal(ctx context.Context, instance registry.Instance) error {
	sdk, err := p.connection.sdkClient()
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	p.detachOutput(reportLostLines)
	r, err := p.keepRegistered(ctx, sdk, instance)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, p.connection.timeout)
	status, err := r.firstResult(limited)
	cancel()
	if err != nil {
		return errors.Join(err, r.deregister(ctx)) // The registration may have succeeded without an answer.
	}
	response := api.Response[registry.Instance]{Body: r.Instance(), Created: status.Created, Index: status.Index}
	if err := p.print(response.Body, showRegistration(response)); err != nil {
		return errors.Join(err, r.deregister(ctx))
	}
	r.reportProblems(ctx)
	if err := r.deregister(ctx); err != nil {
		return err
	}
	if status := r.Status(); status.State == client.Superseded {
		if ctx.Err() != nil {
			return nil // The user has stopped the command, and there is nothing to deregister.
		}
		return fmt.Errorf("%s %s: %w", response.Body.Service, response.Body.ID, status.Err)
	}
	fmt.Fprintf(p.stderr, "muster: deregistered %s %s\n", response.Body.Service, response.Body.ID)
	return nil
}

// keptRegistration is a registration whose problems are reported to the user.
type keptRegistration struct {
	*client.Registration
	stderr io.Writer
}

// keepRegistered registers an instance and sends its heartbeats in the background.
func (p *program) keepRegistered(
	ctx context.Context, sdk *client.Client, instance registry.Instance,
) (keptRegistration, error) {
	r, err := sdk.Register(ctx, instance, client.InBackground())
	if err != nil {
		return keptRegistration{}, &usageError{err}
	}
	return keptRegistration{r, p.stderr}, nil
}

// firstResult waits for the result of the first attempt.
func (r keptRegistration) firstResult(ctx context.Context) (client.Status, error) {
	for status := range r.Changes(ctx) {
		if status.State != client.Registering {
			return status, status.Err
		}
	}
	return client.Status{}, context.Cause(ctx)
}

// reportProblems prints when the registration fails, recovers or had to be repeated, until ctx ends or the
// registration is superseded.
func (r keptRegistration) reportProblems(ctx context.Context) {
	i := r.Instance()
	failing, reregistered := false, 0
	for status := range r.Changes(ctx) {
		if status.Reregistered > reregistered {
			fmt.Fprintf(r.stderr, "muster: registered %s %s again (index %d): %s\n", i.Service, i.ID, status.Index, status.Reason)
		}
		switch {
		case status.State == client.Superseded: // The caller reports it.
		case status.Err != nil && !failing:
			fmt.Fprintf(r.stderr, "muster: can't keep %s %s registered, retrying: %s\n", i.Service, i.ID, errorMessage(status.Err))
		case status.Err == nil && failing:
			fmt.Fprintf(r.stderr, "muster: %s %s is registered again, and heartbeats succeed\n", i.Service, i.ID)
		}
		failing, reregistered = status.Err != nil, status.Reregistered
	}
}

// deregister deregisters the instance, even if ctx has ended. If it fails, the lease expires.
func (r keptRegistration) deregister(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return r.Close(ctx)
}
