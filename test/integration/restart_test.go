package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/test/testcluster"
)

func TestWritesContinueAfterLeaderKill(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	var acknowledged []string
	var longest time.Duration
	for round := range 20 {
		for _, p := range c.Nodes {
			id := fmt.Sprintf("r%02d-%s", round, p.Name)
			index := register(t, p.HTTP, "payments", id)
			acknowledged = append(acknowledged, id)
			for _, other := range c.Others(p) {
				if ids := discover(t, other.HTTP, "payments", index); !slices.Contains(ids, id) {
					t.Fatalf("%s was registered on %s at index %d, but %s returns %v", id, p.Name, index,
						other.Name, ids)
				}
			}
		}
		leader := c.Leader()
		leader.Kill()
		killed := time.Now()
		id := fmt.Sprintf("r%02d-after", round)
		retry(t, c.Others(leader)[round%2].HTTP, apiclient.Register(instance("payments", id)))
		acknowledged = append(acknowledged, id)
		longest = max(longest, time.Since(killed))
		leader.Start()
		c.AwaitReady()
		requireSameInstances(t, c, acknowledged)
	}
	t.Logf("the longest time from a kill to the next write was %s", longest)
}

// requireSameInstances checks that all nodes have the same state with exactly these instances of the service payments.
func requireSameInstances(t *testing.T, c *testcluster.Processes, want []string) {
	t.Helper()
	testcluster.RequireSameState(t, c)
	slices.Sort(want)
	if ids := discover(t, c.Nodes[0].HTTP, "payments", 0); !slices.Equal(ids, want) {
		t.Fatalf("the nodes have %v, want %v", ids, want)
	}
}

func TestStoppedLeaderTransfersLeadership(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	leader := c.Leader()
	if err := leader.Stop(); err != nil {
		t.Fatalf("%v\n%s", err, leader.Log())
	}
	other := c.Others(leader)[0]
	if response := get(t, other.HTTP+api.PathReadyz); response.Status != 200 {
		t.Errorf("after the stop, %s has no leader: %s", other.Name, response.Body)
	}
	register(t, other.HTTP, "payments", "after")
}

// waitUntilAllHaveMet waits until each node has the status of all others, without which it can't tell
// a restart from a first start.
func waitUntilAllHaveMet(t *testing.T, nodes ...*testcluster.Process) {
	t.Helper()
	isUnknown := func(n api.Node) bool { return n.StartedAt.IsZero() }
	for _, asked := range nodes {
		waitFor(t, func(ctx context.Context) error {
			response, err := call(ctx, asked.HTTP, apiclient.GetCluster())
			if err == nil && slices.ContainsFunc(response.Body.Nodes, isUnknown) {
				err = fmt.Errorf("%s has the nodes %+v, want the start of each", asked.Name, response.Body.Nodes)
			}
			return err
		})
	}
}

func TestClusterEventsTellAKillFromAStop(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	leader := c.Leader()
	killed, stopped := c.Others(leader)[0], c.Others(leader)[1]
	// await waits until the latest events of a node are these.
	await := func(asked, about *testcluster.Process, want ...string) {
		t.Helper()
		waitFor(t, func(ctx context.Context) error {
			response, err := call(ctx, asked.HTTP, apiclient.GetClusterEvents("", "", 0))
			if err != nil {
				return err
			}
			var events []string
			for _, e := range response.Body.Events {
				if e.Node == about.Name {
					events = append(events, strings.TrimSpace(e.Type+" "+e.Cause))
				}
			}
			if len(events) < len(want) || !slices.Equal(events[:len(want)], want) {
				return fmt.Errorf("%s has the events %q of %s, want %q first", asked.Name, events, about.Name, want)
			}
			return nil
		})
	}
	waitUntilAllHaveMet(t, leader, killed, stopped)

	killed.Kill()
	await(stopped, killed, "node_unreachable")
	killed.Start()
	c.AwaitReady()
	await(stopped, killed, "node_started after_crash", "node_unreachable")
	await(killed, killed, "node_started after_crash", "node_unreachable")

	waitUntilAllHaveMet(t, leader, killed, stopped)
	if err := stopped.Stop(); err != nil {
		t.Fatal(err)
	}
	await(killed, stopped, "node_stopped")
	stopped.Start()
	c.AwaitReady()
	await(killed, stopped, "node_started after_stop", "node_stopped")
	testcluster.RequireSameState(t, c)
}

func TestNodeThatStartsAlone(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	index := register(t, c.Nodes[0].HTTP, "payments", "p1")
	for _, p := range c.Nodes {
		discover(t, p.HTTP, "payments", index)
		if err := p.Stop(); err != nil { // The checkpoint then has p1.
			t.Errorf("%s: %v", p.Name, err)
		}
	}
	first := c.Nodes[0]
	start := func() {
		first.Start()
		waitFor(t, func(ctx context.Context) error {
			_, err := testcluster.Get(ctx, first.HTTP+api.PathHealthz)
			return err
		})
	}
	start()
	_, err := call(t.Context(), first.HTTP, apiclient.ListServices(apiclient.Query{}))
	requireCode(t, err, api.CodeNotReady)
	for _, service := range []string{"payments", "unknown"} {
		_, err = call(t.Context(), first.HTTP, apiclient.Discover(service, apiclient.Query{}))
		requireCode(t, err, api.CodeNotReady)
	}

	first.Kill()
	first.AddFlags("--allow-stale-start")
	start()
	if ids := discover(t, first.HTTP, "payments", 0); len(ids) != 1 {
		t.Errorf("with --allow-stale-start, the node returns %v, want one instance", ids)
	}
	_, err = call(t.Context(), first.HTTP, apiclient.Discover("payments", apiclient.Query{MaxStale: 24 * time.Hour}))
	requireCode(t, err, api.CodeTooStale)

	c.Nodes[1].Start()
	c.AwaitReady()
	requireInstances(t, first.HTTP, []string{"p1"})
}
