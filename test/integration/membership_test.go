package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// waitForMembers waits until a node shows exactly these members, such as n1:voter, and returns them by name.
func waitForMembers(t testing.TB, node *testcluster.Process, want ...string) map[string]api.Node {
	t.Helper()
	slices.Sort(want)
	members := map[string]api.Node{}
	waitFor(t, func(ctx context.Context) error {
		cluster, err := call(ctx, node.HTTP, apiclient.GetCluster())
		if err != nil {
			return err
		}
		var got []string
		clear(members)
		for _, n := range cluster.Body.Nodes {
			got = append(got, n.ID+":"+n.Role)
			members[n.ID] = n
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("%s shows the members %v, want %v", node.Name, got, want)
		}
		return nil
	})
	return members
}

func clusterID(t testing.TB, node *testcluster.Process) string {
	t.Helper()
	return mustCall(t, node.HTTP, apiclient.GetCluster()).Body.ID
}

func TestMembersChangeUnderLoad(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	w := workload.StartWriters(t, c, workload.Options{Writers: 4, NewInstances: true})
	w.Await(50)
	c.Add()
	c.Add()
	waitForMembers(t, c.Nodes[0], "n1:voter", "n2:voter", "n3:voter", "n4:voter", "n5:voter")
	w.Await(50)

	leader := c.Leader()
	removed := []*testcluster.Process{c.Others(leader)[0], leader}
	var rest []*testcluster.Process
	var voters []string
	for _, p := range c.Nodes {
		if !slices.Contains(removed, p) {
			rest, voters = append(rest, p), append(voters, p.Name+":voter")
		}
	}
	w.Use(rest...)
	for _, p := range removed {
		mustMuster(t, "cluster", "remove", p.Name, "--addr", rest[0].HTTP)
	}
	waitForMembers(t, rest[0], voters...)
	w.Await(50)
	w.Stop()
	for _, p := range rest {
		w.Verify(p)
	}
	t.Logf("%d writes were acknowledged, the longest after %s", w.Stats().Acknowledged, w.Stats().LongestWrite)
	if w.Stats().LongestWrite > 7*time.Second {
		t.Error("a write waited longer than a node waits for a leader, want a quorum at all times")
	}

	for _, p := range removed {
		waitFor(t, func(context.Context) error {
			if body := get(t, p.HTTP+api.PathReadyz).Body; !strings.Contains(string(body), "was removed from cluster") {
				return fmt.Errorf("%s is not ready because of %s", p.Name, body)
			}
			return nil
		})
		_, err := call(t.Context(), p.HTTP, apiclient.ListServices(apiclient.Query{}))
		requireCode(t, err, api.CodeNotReady)
		_, err = call(t.Context(), p.HTTP, apiclient.Register(instance("payments", "lost")))
		requireCode(t, err, api.CodeNotReady)
	}
	removed[0].Kill()
	removed[0].Wipe()
	removed[0].Start()
	waitForMembers(t, rest[0], append(voters, removed[0].Name+":voter")...)
}

func TestTwoGroupsFormOneCluster(t *testing.T) {
	t.Parallel()
	a := testcluster.PrepareProcesses(t, 2, "--bootstrap-expect", "4")
	b := testcluster.PrepareProcesses(t, 2, "--bootstrap-expect", "4")
	b.Nodes[0].AddFlags("--node-id", "n3")
	b.Nodes[1].AddFlags("--node-id", "n4")
	all := slices.Concat(a.Nodes, b.Nodes)
	for _, p := range all {
		p.Start()
	}
	for _, p := range all {
		waitFor(t, func(context.Context) error {
			if !strings.Contains(p.Log(), "2 of 4 expected voters") {
				return fmt.Errorf("%s does not log which voters are missing", p.Name)
			}
			return nil
		})
	}
	if err := a.Nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	a.Nodes[0].AddFlags("--join", b.Nodes[0].Gossip)
	a.Nodes[0].Start()
	a.AwaitReady()
	b.AwaitReady()
	for _, p := range all {
		waitForMembers(t, p, "n1:voter", "n2:voter", "n3:voter", "n4:voter")
		waitFor(t, func(context.Context) error { // Raft knows the members before the node has saved the ID.
			if id, want := clusterID(t, p), clusterID(t, all[0]); id != want || id == "" {
				return fmt.Errorf("%s is in cluster %q, n1 in %q", p.Name, id, want)
			}
			return nil
		})
	}
}

func TestKilledNodeReturnsAtNewAddress(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	moved := c.Others(c.Leader())[0]
	before := waitForMembers(t, moved, "n1:voter", "n2:voter", "n3:voter")[moved.Name]
	moved.Kill()
	retry(t, c.Others(moved)[0].HTTP, apiclient.Register(instance("payments", "p1")))
	moved.AddFlags("--peer-addr", testutil.FreeAddress(t), "--gossip-addr", testutil.FreeAddress(t))
	moved.Start()
	c.AwaitReady()
	requireInstances(t, moved.HTTP, []string{"p1"})
	for _, p := range c.Nodes {
		waitFor(t, func(context.Context) error {
			now := waitForMembers(t, p, "n1:voter", "n2:voter", "n3:voter")[moved.Name]
			if now.RaftID != before.RaftID || now.Peer == before.Peer || now.GossipState != "alive" {
				return fmt.Errorf("%s shows %+v", p.Name, now)
			}
			return nil
		})
	}
}

func TestReadReplica(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	voters := slices.Clone(c.Nodes)
	replica := c.Add("--nonvoter", "--zone", "eu-1a", "--datacenter", "eu", "--node-meta", "rack=7")
	c.AwaitReady()
	n4 := waitForMembers(t, voters[0], "n1:voter", "n2:voter", "n3:voter", "n4:nonvoter")["n4"]
	if n4.Zone != "eu-1a" || n4.Datacenter != "eu" || n4.Metadata["rack"] != "7" {
		t.Errorf("other nodes show the replica as %+v, want zone eu-1a, data center eu and rack 7", n4)
	}
	index := register(t, replica.HTTP, "payments", "p1")
	requireInstances(t, replica.HTTP, []string{"p1"})
	_, err := call(t.Context(), replica.HTTP, apiclient.TransferLeadership("n4"))
	requireCode(t, err, api.CodeConflict)

	voters[1].Kill()
	voters[2].Kill()
	waitFor(t, func(context.Context) error {
		if response := get(t, voters[0].HTTP+api.PathReadyz); response.Status == 200 {
			return fmt.Errorf("one of three voters and a replica have a leader: %s", response.Body)
		}
		return nil
	})
	if ids := discover(t, replica.HTTP, "payments", index); len(ids) != 1 {
		t.Errorf("without a quorum, the replica returns %v", ids)
	}
	_, err = call(t.Context(), replica.HTTP, apiclient.Discover("payments", apiclient.Query{Linearizable: true}))
	requireCode(t, err, api.CodeNoLeader)
}

func TestRecoverFromOneNode(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	w := workload.StartWriters(t, c, workload.Options{Writers: 4, NewInstances: true})
	w.Await(100)
	w.Stop()
	left, lost, old := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	w.Verify(left)
	oldID := clusterID(t, left)
	output, err := muster(t, "recover", "--data-dir", left.DataDir, "--yes")
	if err == nil || !strings.Contains(output, "in use") {
		t.Errorf("recover while the node runs: %v, want that the directory is in use\n%s", err, output)
	}
	lost.Kill()
	old.Kill()
	left.Kill()

	before := files(t, left.DataDir)
	output = mustMuster(t, "recover", "--data-dir", left.DataDir)
	for _, want := range []string{"n1", "n2 (", oldID, "Nothing was changed"} {
		if !strings.Contains(output, want) {
			t.Errorf("recover without --yes does not print %q:\n%s", want, output)
		}
	}
	if after := files(t, left.DataDir); !slices.Equal(before, after) {
		t.Errorf("recover without --yes has changed the files from %v to %v", before, after)
	}
	mustMuster(t, "recover", "--data-dir", left.DataDir, "--yes")
	left.Start()
	waitFor(t, left.AwaitReady)
	waitForMembers(t, left, "n1:voter")
	w.Verify(left)
	register(t, left.HTTP, "payments", "after")
	if id := clusterID(t, left); id == oldID {
		t.Errorf("the new cluster has the id of the old one, want a new one: %s", id)
	}

	// With its old data, a node does not join the new cluster.
	old.Start()
	for _, p := range []*testcluster.Process{old, left} {
		waitFor(t, func(context.Context) error {
			if !strings.Contains(p.Log(), "ignoring gossip from a node of another cluster") {
				return fmt.Errorf("%s does not log that it has found the other cluster", p.Name)
			}
			return nil
		})
	}
	waitForMembers(t, left, "n1:voter")
	if id := clusterID(t, old); id != oldID {
		t.Errorf("the old node is in cluster %s, want %s", id, oldID)
	}
	old.Kill()
	old.Wipe()
	old.Start()
	waitForMembers(t, left, "n1:voter", "n3:voter")
	w.Verify(old)
}

// files returns the paths of all files below a directory.
func files(t *testing.T, dir string) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}
