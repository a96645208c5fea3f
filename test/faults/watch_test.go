package faults

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/testcluster"
)

// Random nodes are killed, and watchers continue on other nodes. All watchers must have the same instances at the same index, and
// in the end those of the cluster.
func TestWatchersMissNothingWhenNodesAreKilled(t *testing.T) {
	c := testcluster.StartProcesses(t, 3, frequentSnapshots...)
	random := testutil.NewRand(t)
	l := startLoad(t, c, 4)
	versions := consistency.NewVersions()
	var events, resumed atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		watching.Wait()
	})
	replicas := make([]*consistency.Replica, 12)
	for i := range replicas {
		r := consistency.NewReplica(fmt.Sprint("watcher ", i), versions)
		replicas[i] = r
		request := apiclient.WatchRequest{All: true}
		if i%2 == 0 {
			request = apiclient.WatchRequest{Services: []string{"load"}}
		}
		client, err := apiclient.New(c.Nodes[i%3].HTTP, c.Nodes[(i+1)%3].HTTP, c.Nodes[(i+2)%3].HTTP)
		if err != nil {
			t.Fatal(err)
		}
		interrupted := func(apiclient.Interruption) {
			r.Interrupt()
			resumed.Add(1)
		}
		watching.Go(func() {
			defer client.Close()
			for e, err := range apiclient.Watch(ctx, client, request, interrupted) {
				if err == nil {
					events.Add(1)
					err = r.Receive(e)
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}

	n := trials(t, 6)
	for range n {
		killRandomNodes(l, random)
	}
	l.stopAndVerify()
	want := consistency.Format(discover(t, c.Nodes[0], "load"))
	for i, r := range replicas {
		testutil.Eventually(t, time.Minute, func() error {
			if got := r.Content("load"); got != want {
				return fmt.Errorf("watcher %d has %s, want %s", i, got, want)
			}
			return nil
		})
	}
	if err := versions.Check(); err != nil {
		t.Error(err)
	}
	observations, _ := versions.Len()
	t.Logf("%d trials: %d watchers received %d events and continued on another node %d times; %d states compared",
		n, len(replicas), events.Load(), resumed.Load(), observations)
}
