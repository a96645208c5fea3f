package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
)

var errSameCluster = errors.New(`the "from" and "addr" settings point to the same cluster`)

// Source lists the copies that a cluster needs from the cluster of another site. It is not safe for
// concurrent use.
type Source struct {
	Local, Remote *apiclient.Client
	Owner         string        // of the copies, such as "cluster:west"
	Services      auth.Patterns // the services that may be copied

	// RemoteHosts are the hosts in the addresses of Remote. Instances on loopback are copied only if
	// one of them is on loopback too.
	RemoteHosts []string

	since map[string]time.Time // for each service that is copied
}

// List reads both clusters once, for a dry run. It returns the entries, and the status of each chosen
// service.
func (s *Source) List(ctx context.Context) ([]registrar.Entry, []Status, error) {
	local := read(ctx, s.Local, s.Services)
	if local.err != nil {
		return nil, nil, localError(local.err)
	}
	const dryRun = true
	me, err := registrar.Caller(ctx, s.Local, dryRun)
	if err != nil {
		return nil, nil, localError(err)
	}
	local.view.me = me
	return s.listBestEffort(local.view, read(ctx, s.Remote, s.Services))
}

// Follow returns a source that lists after each change in either cluster. It logs where each service
// is served, and never gives up.
func (s *Source) Follow(log *slog.Logger) registrar.Source {
	return func(ctx context.Context, update func([]registrar.Entry, error)) error {
		fromLocal := make(chan result, 1)
		fromRemote := make(chan result, 1)
		stop := concurrent.Start(ctx,
			func(ctx context.Context) { watchRepeatedly(ctx, s.Local, s.Services, fromLocal) },
			func(ctx context.Context) { watchRepeatedly(ctx, s.Remote, s.Services, fromRemote) },
		)
		defer stop()

		changes := statusLog{log: log}
		var local, remote result
		for {
			select {
			case local = <-fromLocal:
			case remote = <-fromRemote:
			case <-ctx.Done():
			}

			switch {
			case ctx.Err() != nil:
				return nil
			case local.err != nil:
				update(nil, localError(local.err))
			case local.hasArrived() && remote.hasArrived():
				entries, statuses, err := s.listBestEffort(local.view, remote)
				update(entries, err)
				changes.report(statuses)
			}
		}
	}
}

// listBestEffort returns a list even if the other cluster fails or a permission is missing. The error
// is then a [registrar.StaleError].
func (s *Source) listBestEffort(local *view, remote result) ([]registrar.Entry, []Status, error) {
	if remote.view != nil && remote.view.clusterID == local.clusterID {
		remote = result{err: errSameCluster}
	}
	entries, statuses := s.list(local, remote.view)
	if err := s.findProblem(local, remote); err != nil {
		return entries, statuses, &registrar.StaleError{Err: err}
	}
	return entries, statuses, nil
}

// findProblem also checks both tokens, so that a missing permission shows before a failover.
func (s *Source) findProblem(local *view, remote result) error {
	if remote.err != nil {
		return remoteError(remote.err)
	}
	if err := remote.view.require(auth.Read, s.Services); err != nil {
		return remoteError(err)
	}
	if err := local.require(auth.Write, s.Services); err != nil {
		return localError(err)
	}
	return nil
}

func localError(err error) error { return fmt.Errorf("local cluster: %w", err) }

// remoteError attributes an error to the other site's cluster.
func remoteError(err error) error {
	if errors.Is(err, api.ErrUnauthorized) {
		err = fmt.Errorf("%w: the from-token-file setting must point to a valid token for the remote cluster",
			api.ErrUnauthorized)
	}
	return fmt.Errorf("remote cluster: %w", err)
}
