package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// expiryDelay is how much later than its TTL an expired lease may be visible on all nodes.
const expiryDelay = 1500 * time.Millisecond

func leased(id string, ttl time.Duration) registry.Instance {
	i := instance("leased", id)
	i.Lease = &registry.Lease{TTL: registry.Duration(ttl)}
	return i
}

func heartbeat(t testing.TB, node string, heartbeats ...api.Heartbeat) api.HeartbeatResponse {
	t.Helper()
	return mustCall(t, node, apiclient.SendHeartbeats(5*time.Second, heartbeats...)).Body
}

func TestLeases(t *testing.T) {
	c := testcluster.StartProcesses(t, 3, testcluster.StableLeader)
	requireExpiry := func(t *testing.T, id string, last time.Time, ttl time.Duration) {
		t.Helper()
		waitForStatus(t, c.Nodes, "leased", id, registry.Unhealthy)
		if took := time.Since(last); took < ttl || took > ttl+expiryDelay {
			t.Errorf("the lease expired after %s, want %s to %s", took, ttl, ttl+expiryDelay)
		}
	}

	t.Run("heartbeats through any node", func(t *testing.T) {
		const ttl = 2 * time.Second
		index := mustCall(t, c.Leader().HTTP, apiclient.Register(leased("a", ttl))).Index
		waitForStatus(t, c.Nodes, "leased", "a", registry.Healthy)
		var last time.Time
		for n, start := 0, time.Now(); time.Since(start) < 2*ttl; n++ {
			last = time.Now()
			heartbeat(t, c.Nodes[n%3].HTTP, api.Heartbeat{Service: "leased", ID: "a"})
			for _, p := range c.Nodes {
				if status := instanceStatus(t, p.HTTP, "leased", "a"); status != registry.Healthy {
					t.Fatalf("%s shows an instance with heartbeats as %s, want healthy", p.Name, status)
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
		if after := mustCall(t, c.Leader().HTTP, apiclient.ListServices(apiclient.Query{})).Index; after != index {
			t.Errorf("heartbeats have written to the log: the index was %d and is %d", index, after)
		}
		requireExpiry(t, "a", last, ttl)
		heartbeat(t, c.Others(c.Leader())[0].HTTP, api.Heartbeat{Service: "leased", ID: "a"})
		if status := instanceStatus(t, c.Leader().HTTP, "leased", "a"); status != registry.Healthy {
			t.Errorf("after an acknowledged heartbeat, the instance is %s, want healthy", status)
		}
	})

	t.Run("missing and different instances", func(t *testing.T) {
		mustCall(t, c.Nodes[0].HTTP, apiclient.Register(leased("b", time.Minute)))
		for _, p := range c.Nodes {
			got := heartbeat(t, p.HTTP,
				api.Heartbeat{Service: "leased", ID: "b", Digest: "another"}, api.Heartbeat{Service: "leased", ID: "c"})
			differs, missing := []api.InstanceName{{Service: "leased", ID: "b"}},
				[]api.InstanceName{{Service: "leased", ID: "c"}}
			if got.Renewed != 1 || !slices.Equal(got.Mismatched, differs) || !slices.Equal(got.Missing, missing) {
				t.Errorf("%s returns %+v, want 1 renewed, %v different and %v missing", p.Name, got, differs, missing)
			}
		}
	})

	t.Run("leadership transfer keeps the age", func(t *testing.T) {
		const ttl = 4 * time.Second
		start := time.Now()
		mustCall(t, c.Nodes[0].HTTP, apiclient.Register(leased("d", ttl)))
		time.Sleep(ttl / 2)
		mustCall(t, c.Nodes[0].HTTP, apiclient.TransferLeadership(""))
		requireExpiry(t, "d", start, ttl)
	})
}
