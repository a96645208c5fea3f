package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
)

var errSameCluster = errors.New("--from and --addr lead to the same cluster")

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
	if local.err == nil {
		const dryRun = true
		local.view.me, local.err = registrar.Caller(ctx, s.Local, dryRun)
	}
	if local.err != nil {
		return nil, nil, localError(local.err)
	}
	return s.listWithLastView(local.view, read(ctx, s.Remote, s.Services))
}

// Follow returns a source that lists after each change in either cluster. It logs where each service
// is served, and never gives up.
func (s *Source) Follow(log *slog.Logger) registrar.Source {
	return func(ctx context.Context, update func([]registrar.Entry, error)) error {
		fromLocal := make(chan result)
		fromRemote := make(chan result)
		stop := concurrent.Start(ctx,
			func(ctx context.Context) { follow(ctx, s.Local, s.Services, fromLocal) },
			func(ctx context.Context) { follow(ctx, s.Remote, s.Services, fromRemote) },
		)
		defer stop()

		changes := statusLog{log: log}
		var local result
		var remote result // After an error, it still has the last view.
		for {
			select {
			case local = <-fromLocal:
			case newest := <-fromRemote:
				remote.err = newest.err
				if newest.view != nil {
					remote.view = newest.view
				}
			case <-ctx.Done():
			}

			switch {
			case ctx.Err() != nil:
				return nil
			case local.err != nil:
				update(nil, localError(local.err))
			case local.view == nil || remote == result{}: // A cluster has not responded yet.
			default:
				entries, statuses, err := s.listWithLastView(local.view, remote)
				update(entries, err)
				if remote.view != nil {
					changes.report(statuses)
				}
			}
		}
	}
}

// listWithLastView returns a list even if the other cluster fails. The error is then a
// [registrar.StaleError].
func (s *Source) listWithLastView(local *view, remote result) ([]registrar.Entry, []Status, error) {
	if remote.view != nil && remote.view.clusterID == local.clusterID {
		remote = result{err: errSameCluster}
	}
	if remote.err == nil { // A missing permission would otherwise look like a service without instances.
		remote.err = remote.view.requireRead(s.Services)
	}
	entries, statuses := s.list(local, remote.view)
	if remote.err != nil {
		return entries, statuses, &registrar.StaleError{Err: remoteError(remote.err)}
	}
	return entries, statuses, nil
}

func localError(err error) error  { return fmt.Errorf("this site's cluster (--addr): %w", err) }
func remoteError(err error) error { return fmt.Errorf("the other site's cluster (--from): %w", err) }

// statusLog logs a service when it gains its first instance at a site, or loses its last one.
type statusLog struct {
	log    *slog.Logger
	before map[string]Status
}

func (l *statusLog) report(statuses []Status) {
	now := map[string]Status{}
	for _, s := range statuses {
		now[s.Service] = s
		before, isKnown := l.before[s.Service]
		isSame := (before.Local > 0) == (s.Local > 0) && (before.Remote > 0) == (s.Remote > 0)
		if !isKnown || !isSame {
			l.logChange(before, s)
		}
	}
	for name, before := range l.before {
		_, remains := now[name]
		hadInstances := before.Local+before.Remote > 0
		if !remains && hadInstances {
			l.logChange(before, Status{Service: name})
		}
	}
	l.before = now
}

func (l *statusLog) logChange(before, s Status) {
	log := l.log.With("service", s.Service, "local", s.Local, "remote", s.Remote)
	switch {
	case s.IsCopied() && before.Local > 0:
		log.Warn("a failover begins: the service is served from the other site")
	case s.IsCopied():
		log.Info("a service is served from the other site")
	case s.Local == 0:
		log.Warn("a service has no healthy instance at either site")
	case before.IsCopied():
		log.Info("a failover ends: the service is served here again")
	case s.Remote == 0:
		log.Warn("a service can't fail over, because the other site has no instance to copy")
	default:
		log.Info("a service is served here, and can fail over")
	}
}
