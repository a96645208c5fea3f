//go:build !race

package dashboard

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestFailuresOfNodesAreShown(t *testing.T) {
	b := newBrowser(t)
	c := startCluster(t)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	registerShop(t, n2.HTTP)
	b.open(testutil.StartBalancer(t, n1.HTTP, n2.HTTP, n3.HTTP) + "/ui#/cluster")
	b.await("h1", `Yes, it can lose one node\.$`)
	b.click("#transfer")
	b.await(".feed", `became the leader n\d transferred leadership`)
	// Behind a balancer, the page must ask for the age of the node that serves its watch.
	testutil.Eventually(t, timeout, func() error {
		if !eval[bool](b,
			`performance.getEntriesByType('resource').some(e => e.name.includes('cluster/self?node=n'))`) {
			return errors.New("the page has not asked for the node of its watch")
		}
		return nil
	})

	b.open(n2.HTTP + "/ui/#/cluster")
	b.await(".questions",
		`Each node is in a different zone\. Do all nodes have the same data\? Yes.* running without TLS`)
	b.inspect("cluster")

	n3.Kill()
	b.await("h1", `No\. 2 of 3 nodes are available, and quorum requires 2\.$`)
	b.await(".questions", "n3 (is|has been) unreachable")
	b.inspect("state-node-down")
	b.show("services")
	b.await("#notice", `^n3 is not responding\. The cluster is available`)
	b.await("h1", "^All 48 services are working") // The reports of a node that is down are not awaited.

	n1.Kill()
	b.await("#notice", `^The cluster has had no leader since .* \(\d+ s ago\).* n1 and n3 are not responding`)
	b.await("#fresh", `^As of \d\d:\d\d:\d\d from n2$`)
	b.inspect("state-no-leader")
	b.show("services/web")
	b.await(".switch:disabled", "")
	b.show("cluster")
	b.await("h1", `No\. 1 of 3 nodes is available, and quorum requires 2\.$`)
	b.inspect("state-no-leader-cluster")

	n2.Kill()
	b.await("#notice", `^n2 is not responding\..*Open on n1 Open on n3$`)
	b.await("h1", "Unknown")
	b.show("services")
	b.inspect("state-disconnected")

	// The page catches up with what it has missed.
	n1.Start()
	n3.Start()
	c.AwaitReady()
	register(t, n1.HTTP, instances("latecomer", 1)...)
	n2.Start()
	b.await(".plain-list", "latecomer")
	b.await(".feed", `latecomer 2\.8\.0: l1 started`)
	b.await("#fresh", "^Live from n2$")
}

func TestNodeThatIsCutOffFromTheLeader(t *testing.T) {
	b := newBrowser(t)
	c := testcluster.StartNodes(t, 3, testcluster.WithStableLeader)
	leader := c.Leader()
	follower := (leader + 1) % 3
	register(t, c.URL(leader), instances("payments", 3)...)
	b.open(c.URL(follower))
	b.await("h1", "^payments is working")
	b.await("#fresh", "^Live")

	c.Network.Isolate(c.Nodes[follower].PeerAddr(), c.Nodes[leader].PeerAddr())
	register(t, c.URL(leader), instances("web", 3)...)
	b.await("#notice", `has stopped sending updates\. Showing data as of .*Open on n\d Open on n\d$`)
	b.await("h1, .lead", `^The condition of payments is unknown\. .* last known condition: working`)
	b.inspect("state-stale")

	c.Restart(follower)
	b.open(c.URL(follower))
	b.await("main", `^n\d is catching up\. It has applied \d+ of \d+ log entries.*Open on`)
	b.inspect("state-not-ready")

	c.Network.Heal()
	b.await("h1", "^All 2 services are working")
}

func TestNodeWithoutClusterSaysWhy(t *testing.T) {
	b := newBrowser(t)
	p := testcluster.PrepareProcesses(t, 3, "--bootstrap-expect", "3").Nodes[0]
	p.Start()
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.NodeStatus(t.Context(), p.HTTP)
		return err
	})
	b.open(p.HTTP)
	b.await("main", `^n1 is not ready\..*1 of 3 expected voters`)
	b.inspect("state-no-cluster")
	b.show("cluster")
	b.await("h1", `^n1 has not joined a cluster yet\.$`)
}

func TestUnhealthyNodeIsShownWithItsProblem(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 1)...)
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	expired := &auth.Status{
		ExpiresAt: time.Now().Add(-time.Hour), CAExpiresAt: time.Now().Add(time.Hour), ReloadError: "tls.key is empty",
	}
	mux := http.NewServeMux()
	mux.Handle("GET /", httputil.NewSingleHostReverseProxy(target))
	mux.HandleFunc("GET /v1/cluster", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).
			Encode(api.Cluster{ID: "C1", Leader: "n1", Writes: api.Writes{Available: true}, Nodes: []api.Node{
				{ID: "n1", Role: "voter", State: api.StateLeader, Health: api.NodeHealthy},
				{ID: "n2", Role: "voter", State: "follower", Health: api.NodeHealthy},
				{
					ID: "n3", Role: "voter", State: api.StateUnknown, Health: api.NodeUnhealthy,
					Problem: "its certificate has expired", TLS: expired,
				},
			}})
	})
	proxy := httptest.NewServer(mux)
	defer proxy.Close()
	defer proxy.Config.Close() // ends the watch

	b.open(proxy.URL + "/ui/#/cluster")
	b.await("h1", `No\. 2 of 3 nodes are available, and quorum requires 2\.$`)
	b.await(".questions", `n3 is unhealthy: its certificate has expired\.`)
	b.await(".questions", `No, the node certificate on n3 has expired\. Renew it now\..* tls.key is empty$`)
	b.show("services")
	b.await("#notice", `^n3 is unhealthy\..*Cause: its certificate has expired\.`)
}
