package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

// The clients of both systems renew a lease three times per TTL.
const (
	restingTTL      = client.DefaultTTL
	renewalInterval = restingTTL / 3
)

// restingClient keeps one instance registered with a lease, and watches the service of that instance.
type restingClient interface {
	// check fails unless the client watches, and has renewed its lease since the given time.
	check(since time.Time) error
	close()
}

// startFunc starts a resting client. If the client is not nil, it must be closed.
type startFunc func(context.Context, *cluster, instance) (restingClient, error)

// startOwnClient starts a system's own client, with its default settings.
func startOwnClient(ctx context.Context, c *cluster, i instance) (restingClient, error) {
	return c.startResting(ctx, c.hosts, i)
}

// resting measures the nodes for one TTL, while clients only renew their leases and watch.
func resting(count int, start startFunc) measurement {
	return func(ctx context.Context, c *cluster) (result, error) {
		ctx, cancel := context.WithTimeout(ctx, waitLimit)
		defer cancel()
		clients, err := startAll(ctx, c, count, start)
		defer closeAll(clients)
		if err != nil {
			return result{}, err
		}
		sleep(ctx, renewalInterval) // The first heartbeat may open a connection.

		began := time.Now()
		r, err := idle(restingTTL)(ctx, c)
		for _, one := range clients {
			r.note(one.check(began.Add(restingTTL / 2)))
		}
		return r, err
	}
}

// startAll spreads the starts of the clients over the interval of their renewals, as those of
// separate processes would be. It also returns the clients if some have failed; these are nil.
func startAll(ctx context.Context, c *cluster, count int, start startFunc) ([]restingClient, error) {
	clients := make([]restingClient, count)
	var starts errgroup.Group
	starts.SetLimit(64)
	began := time.Now()
	for n := range clients {
		if n%clientsPerService == 0 {
			c.newService()
		}
		i := instance{number: c.used - 1 - n%clientsPerService}
		sleep(ctx, time.Until(began.Add(renewalInterval*time.Duration(n)/time.Duration(count))))
		starts.Go(func() (err error) {
			clients[n], err = start(ctx, c, i)
			return err
		})
	}
	return clients, starts.Wait()
}

func closeAll(clients []restingClient) {
	var closing errgroup.Group
	closing.SetLimit(64)
	for _, one := range clients {
		if one != nil {
			closing.Go(func() error {
				one.close()
				return nil
			})
		}
	}
	_ = closing.Wait()
}

var errNotRenewed = errors.New("a client has not renewed its lease")

type restingMuster struct {
	client       *client.Client
	registration *client.Registration
	service      string
	watching     sync.WaitGroup
}

func startRestingMuster(ctx context.Context, config client.Config, hosts []string, i instance) (restingClient, error) {
	var document registry.Instance
	if err := json.Unmarshal([]byte(i.document()), &document); err != nil {
		return nil, err
	}
	config.Addrs = clientAddresses(hosts)
	config.Logger = slog.New(slog.DiscardHandler)
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	setDial(c, dialerOf(i.number).DialContext)
	r := &restingMuster{client: c, service: i.service()}
	r.watching.Go(func() {
		for range c.Watch(ctx, r.service) { //nolint:errcheck // CacheError reports a failed watch.
		}
	})
	r.registration, err = c.Register(ctx, document)
	return r, err
}

func (r *restingMuster) check(since time.Time) error {
	if r.registration.Status().LastHeartbeat.Before(since) {
		return errNotRenewed
	}
	return r.client.CacheError(r.service)
}

func (r *restingMuster) close() {
	_ = r.client.Close()
	r.watching.Wait()
}

// restingState is what the goroutines of a client have seen.
type restingState struct {
	renewed  atomic.Int64 // in nanoseconds since 1970
	watchErr atomic.Pointer[error]
	running  sync.WaitGroup
}

func (r *restingState) check(since time.Time) error {
	if err := r.watchErr.Load(); err != nil {
		return fmt.Errorf("a watch has failed: %w", *err)
	}
	if r.renewed.Load() < since.UnixNano() {
		return errNotRenewed
	}
	return nil
}

type restingEtcd struct {
	restingState
	etcdConnection
	lease clientv3.LeaseID
}

func startRestingEtcd(ctx context.Context, c etcdConnection, i instance) (restingClient, error) {
	r := &restingEtcd{etcdConnection: c}
	next, err := c.watch(ctx, i.service())
	if err != nil {
		return r, err
	}
	r.running.Go(func() {
		for r.watchErr.Load() == nil {
			if _, err := next(); err != nil {
				r.watchErr.Store(&err)
			}
		}
	})
	if r.lease, err = c.registerWithLease(ctx, i, restingTTL); err != nil {
		return r, err
	}
	renewals, err := c.client.KeepAlive(ctx, r.lease)
	if err != nil {
		return r, err
	}
	r.running.Go(func() {
		for range renewals {
			r.renewed.Store(time.Now().UnixNano())
		}
	})
	return r, nil
}

// close revokes the lease, so that its expiry is no part of the next sample.
func (r *restingEtcd) close() {
	ctx, cancel := context.WithTimeout(context.Background(), restingTTL)
	defer cancel()
	_, _ = r.client.Revoke(ctx, r.lease)
	r.etcdConnection.close()
	r.running.Wait()
}
