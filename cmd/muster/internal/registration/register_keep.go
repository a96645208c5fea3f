package registration

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// keepUntilSignal keeps an instance registered until ctx ends.
func keepUntilSignal(ctx context.Context, p *cli.Program, instance registry.Instance) error {
	sdk, err := p.Connection.SDKClient(client.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	// The check also makes the client settle on a working node, which would take the registration
	// several seconds.
	if err := p.Connection.CheckAccess(ctx, instance.Service); err != nil {
		return err
	}
	watch := watchAddress(sdk, instance.Address)
	if err := setAddress(ctx, p, &instance.Address); err != nil {
		return err
	}
	p.DetachOutput(cli.ReportLostLines)
	registration, err := sdk.Register(ctx, instance, client.InBackground())
	if err != nil {
		return cli.UsageError(err)
	}

	r := keptRegistration{Registration: registration, stderr: p.Stderr}
	limited, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	status, err := r.firstResult(limited)
	cancel()
	if err != nil {
		return errors.Join(err, r.deregister(ctx)) // The registration may have succeeded without a response.
	}
	response := apiclient.Response[registry.Instance]{Body: r.Instance(), Created: status.Created, Index: status.Index}
	if err := p.Print(response.Body, showRegistration(response)); err != nil {
		return errors.Join(err, r.deregister(ctx))
	}

	for {
		next := watch.RunUntilChange(ctx, instance.Address, func(ctx context.Context) { r.reportProblems(ctx, false) })
		if next == "" {
			return r.finish(ctx)
		}
		fmt.Fprintf(p.Stderr, "muster: local address changed from %s to %s\n", instance.Address, next)
		_ = r.Close(ctx) // After an error, the heartbeats have stopped, and the client keeps trying.
		instance.Address = next
		if r.Registration, err = sdk.Register(ctx, instance, client.InBackground()); err != nil {
			return err
		}
	}
}

// keptRegistration is a registration whose problems are reported to the user.
type keptRegistration struct {
	*client.Registration
	stderr io.Writer
}

// firstResult waits for the result of the first try.
func (r keptRegistration) firstResult(ctx context.Context) (client.Status, error) {
	for status := range r.Changes(ctx) {
		if status.State != client.Registering {
			return status, status.Err
		}
	}
	return client.Status{}, context.Cause(ctx)
}

// awaitSuccess reports whether the instance was registered before ctx ended.
// Until then, it reports one error for each change of the state.
func (r keptRegistration) awaitSuccess(ctx context.Context, report func(error)) bool {
	var last client.State
	for status := range r.Changes(ctx) {
		if !status.LastHeartbeat.IsZero() {
			return true
		}
		if status.Err != nil && status.State != last {
			report(status.Err)
		}
		last = status.State
	}
	return false
}

// reportProblems prints a message whenever the registration fails, recovers or has to be repeated,
// until ctx ends. If another process supersedes the registration, it returns, unless outlast is
// set, as it is for 'muster run', whose application keeps running.
func (r keptRegistration) reportProblems(ctx context.Context, outlast bool) {
	i := r.Instance()
	failing := false
	reregistered := 0
	for status := range r.Changes(ctx) {
		if status.Reregistered > reregistered {
			fmt.Fprintf(r.stderr, "muster: registered %s %s again (index %d): %s\n",
				i.DisplayService(), i.ID, status.Index, status.Reason)
		}
		switch {
		case status.State == client.Superseded && !outlast:
			return // The caller reports it.
		case status.State == client.Superseded:
			fmt.Fprintf(r.stderr, "muster: %s; the application keeps running, "+
				"and will be registered again when the newer process exits\n", status.Err)
		case status.Err != nil && !failing:
			fmt.Fprintf(r.stderr, "muster: failed to renew registration of %s %s, retrying: %s\n",
				i.DisplayService(), i.ID, cli.ErrorMessage(status.Err))
		case status.Err == nil && failing:
			fmt.Fprintf(r.stderr, "muster: %s %s is registered again and heartbeats have resumed\n",
				i.DisplayService(), i.ID)
		}
		failing = status.Err != nil
		reregistered = status.Reregistered
	}
}

// deregister deregisters the instance, even if ctx has ended. If it fails, the lease expires.
func (r keptRegistration) deregister(ctx context.Context) error {
	return r.Close(context.WithoutCancel(ctx))
}

// finish deregisters the instance, and tells the user how the registration has ended.
func (r keptRegistration) finish(ctx context.Context) error {
	i := r.Instance()
	if err := r.deregister(ctx); err != nil {
		return err
	}
	if status := r.Status(); status.State == client.Superseded {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // The user has stopped the command, and there is nothing to deregister.
		}
		return fmt.Errorf("%s %s: %w", i.DisplayService(), i.ID, status.Err)
	}
	fmt.Fprintf(r.stderr, "muster: deregistered %s %s\n", i.DisplayService(), i.ID)
	return nil
}
