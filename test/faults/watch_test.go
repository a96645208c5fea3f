package faults

import (
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// Random nodes are killed, and watchers continue on other nodes. All watchers must have the same instances at the same
// index, and in the end those of the cluster.
func TestWatchersMissNothingWhenNodesAreKilled(t *testing.T) {
	c := testcluster.StartProcesses(t, 3, frequentSnapshots...)
	random := testutil.NewRand(t)
	w := workload.StartWriters(t, c, workload.Options{Writers: 4})
	versions := consistency.NewVersions()
	watchers := workload.NewWatchers(t, versions)
	for i := range 12 {
		request := apiclient.WatchRequest{All: true}
		if i%2 == 0 {
			request = apiclient.WatchRequest{Services: []string{workload.Service}}
		}
		client, err := apiclient.New(c.Nodes[i%3].HTTP, c.Nodes[(i+1)%3].HTTP, c.Nodes[(i+2)%3].HTTP)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		watchers.StartHTTP(client, request, func(err error) { t.Error(err) })
	}

	n := trials(t, 6)
	for range n {
		killRandomNodes(c, w, random)
	}
	w.StopAndVerify()
	want := workload.Discover(t, c.Nodes[0], workload.Service)
	testutil.Eventually(t, time.Minute, func() error { return watchers.Compare(workload.Service, want) })
	if err := versions.Check(); err != nil {
		t.Error(err)
	}
	observations, _ := versions.Len()
	t.Logf("%d trials: %s; %d states compared", n, watchers, observations)
}
