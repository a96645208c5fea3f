package workload

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/consistency"
)

// Watchers keep replicas of the services.
type Watchers struct {
	*group
	versions              *consistency.Versions
	replicas              []*consistency.Replica
	events, interruptions atomic.Int64 // of HTTP watches
}

// NewWatchers returns an empty set of watchers. They add each state of a service to versions.
func NewWatchers(t *testing.T, versions *consistency.Versions) *Watchers {
	return &Watchers{group: newGroup(t), versions: versions}
}

// Start starts a watcher that calls watch again whenever it returns.
// The function passes events to the replica until ctx ends.
func (w *Watchers) Start(watch func(ctx context.Context, replica *consistency.Replica)) {
	replica := consistency.NewReplica(fmt.Sprint("watcher ", len(w.replicas)), w.versions)
	w.replicas = append(w.replicas, replica)
	w.running.Go(func() {
		for w.ctx.Err() == nil {
			watch(w.ctx, replica)
			concurrent.Sleep(w.ctx, 100*time.Millisecond)
		}
	})
}

// StartHTTP starts a watcher that continues on another node when its node fails. If the watch is refused, or no node
// responds at its start, the watcher calls failed and starts again. A wrong event fails the test.
func (w *Watchers) StartHTTP(client *apiclient.Client, request apiclient.WatchRequest, failed func(error)) {
	w.Start(func(ctx context.Context, replica *consistency.Replica) {
		interrupted := func(apiclient.Interruption) {
			w.interruptions.Add(1)
			replica.Interrupt()
		}
		for e, err := range apiclient.Watch(ctx, client, request, interrupted) {
			if err != nil {
				failed(err)
				return
			}
			w.events.Add(1)
			if err := replica.Receive(e); err != nil {
				w.t.Error(err)
			}
		}
	})
}

// Compare returns an error unless each watcher has exactly these instances of a service.
func (w *Watchers) Compare(service string, instances []*registry.Instance) error {
	want := consistency.Format(instances)
	for n, replica := range w.replicas {
		if got := replica.Content(service); got != want {
			return fmt.Errorf("watcher %d has %s of %s, the nodes have %s", n, got, service, want)
		}
	}
	return nil
}

func (w *Watchers) String() string {
	return fmt.Sprintf("%d watchers received %d events and were interrupted %d times", len(w.replicas), w.events.Load(),
		w.interruptions.Load())
}
