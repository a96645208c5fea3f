package release

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/client/verdict"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// rejectedError is the verdict on a version that was rolled back.
type rejectedError string

func (e rejectedError) Error() string { return string(e) }

func rejection(r api.Rollout) error {
	retry := escape.Command("muster rollout retry %s %s", r.Service, r.Version)
	return rejectedError(Verdict(r) + paragraph("to try this version again, run '"+retry+"'"))
}

// withExitStatus reserves [cli.ExitFailed] for a rejected version, because a deploy script stops
// the new instances when it sees that status. An interruption, or any other error that would have
// that status, gets [cli.ExitTimeout] instead.
func withExitStatus(ctx context.Context, err error) error {
	_, isRejected := errors.AsType[rejectedError](err)
	switch {
	case err == nil, isRejected:
		return err
	case ctx.Err() != nil:
		err = errors.New("interrupted before the version was accepted or rejected; the rollout is not affected")
		return cli.WithStatus(cli.ExitTimeout, err)
	case cli.ExitStatus(err) == cli.ExitFailed:
		return cli.WithStatus(cli.ExitTimeout, err)
	default:
		return err
	}
}

// withWaiter calls wait with a waiter that shows its progress, and waits up to --timeout for an
// instance of a service. instance describes that instance.
func withWaiter(p *cli.Program, service, instance string, wait func(verdict.Waiter) error) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	var reportInstance, reportCluster sync.Once
	waiter := verdict.Waiter{Client: client, Timeout: p.Connection.Timeout, Show: newDisplay(p)}
	waiter.OnWait = func(reason error) {
		if errors.Is(reason, verdict.ErrNoInstance) {
			reportInstance.Do(func() { fmt.Fprintln(p.Stderr, "waiting for a", instance) })
		} else { // The cause may be a wrong address, which the user should not have to wait for.
			reportCluster.Do(func() { fmt.Fprintln(p.Stderr, "waiting for the cluster:", cli.ErrorMessage(reason)) })
		}
	}
	err = wait(waiter)
	if errors.Is(err, verdict.ErrNoInstance) {
		const format = "no %s appeared within %s; see '%s', or increase --timeout if the instances are slow to start"
		return fmt.Errorf(format, instance, registry.Duration(waiter.Timeout), escape.Command("muster why %s", service))
	}
	return err
}

// awaitVerdict shows the rollout of a version until it has a verdict.
func awaitVerdict(ctx context.Context, p *cli.Program, service, version string) (r api.Rollout, err error) {
	instance := fmt.Sprintf("healthy instance of %s with metadata version=%s", service, version)
	err = withWaiter(p, service, instance, func(w verdict.Waiter) (err error) {
		r, err = w.Await(ctx, service, version)
		return err
	})
	return r, err
}

// AwaitInstance is like [AwaitAcceptance] for the version of an instance whose maintenance has just
// ended. It returns at once if the service has no automatic rollouts.
func AwaitInstance(ctx context.Context, p *cli.Program, i *registry.Instance) error {
	var unaccepted *registry.Instance
	err := withWaiter(p, i.Service, "registration of "+i.Service+" "+i.ID, func(w verdict.Waiter) (err error) {
		unaccepted, err = w.Unaccepted(ctx, i)
		return err
	})
	switch {
	case err != nil:
		return withExitStatus(ctx, fmt.Errorf("maintenance has ended, but the version could not be checked: %w", err))
	case unaccepted != nil:
		return AwaitAcceptance(ctx, p, unaccepted.Service, unaccepted.Version())
	}
	return nil
}

// AwaitAcceptance returns nil once a version is accepted, and otherwise an error with the exit
// status of 'muster rollout status'. It prints nothing on stdout unless the output is a table.
func AwaitAcceptance(ctx context.Context, p *cli.Program, service, version string) error {
	if err := registry.ValidateVersion(version); err != nil {
		const format = "%s is treated as rejected, because its version cannot be rolled out: %s"
		return rejectedError(fmt.Sprintf(format, service, escape.Line(err.Error())))
	}
	r, err := awaitVerdict(ctx, p, service, version)
	switch {
	case errors.Is(err, registry.ErrPolicyNotFound): // An operator has disabled the rollouts.
		return nil
	case err != nil:
		return withExitStatus(ctx, err)
	case !r.State.Accepted():
		return rejection(r)
	case p.Connection.Format.Value == cli.FormatTable:
		return p.Print(r, Verdict(r))
	}
	return nil
}
