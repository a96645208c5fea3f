package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

func TestRestoreSnapshot(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	register(t, c.Nodes[0].HTTP, "saved", "s1")
	w := workload.StartWriters(t, c, workload.Options{Writers: 4, NewInstances: true})
	snapshots, acknowledged := map[string]string{}, map[string][]string{} // by node
	for _, p := range c.Nodes {
		w.Await(30)
		acknowledged[p.Name] = slices.Collect(maps.Keys(w.Acknowledged()))
		snapshots[p.Name] = filepath.Join(t.TempDir(), p.Name)
		mustMuster(t, "snapshot", "save", snapshots[p.Name], "--addr", p.HTTP)
		mustMuster(t, "snapshot", "verify", snapshots[p.Name])
	}
	w.Stop()
	mustCall(t, c.Nodes[0].HTTP, apiclient.Deregister("saved", "s1", 0))
	before := register(t, c.Nodes[0].HTTP, "unsaved", "u1")

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var watches []*watch
	for _, p := range c.Nodes {
		discover(t, p.HTTP, "unsaved", before)
		running.Go(func() { readDuringRestore(ctx, t, p) })
		watches = append(watches, startWatch(t, newClient(t, client.Config{}, p), p.Name, "saved"))
	}
	waitForWatches(t, watches)
	for _, p := range c.Nodes {
		mustMuster(t, "snapshot", "restore", snapshots[p.Name], "--addr", p.HTTP)
		testcluster.RequireSameState(t, c)
		requireInstances(t, p.HTTP, acknowledged[p.Name])
		for _, other := range c.Nodes {
			if status := instanceStatus(t, other.HTTP, "unsaved", "u1"); status != "" {
				t.Errorf("%s still has an instance that is not in the snapshot", other.Name)
			}
		}
	}
	waitForWatches(t, watches, "s1")
	register(t, c.Nodes[1].HTTP, "saved", "s2")
	waitForWatches(t, watches, "s1", "s2")
}

// readDuringRestore reads the names of the services until ctx ends. They must change atomically, and only once.
func readDuringRestore(ctx context.Context, t *testing.T, p *testcluster.Process) {
	last, lastIndex := "", uint64(0)
	for {
		response, err := call(ctx, p.HTTP, apiclient.ListServices(apiclient.Query{}))
		if ctx.Err() != nil {
			return
		}
		var names []string
		for _, s := range response.Body.Services {
			names = append(names, s.Name)
		}
		now := strings.Join(names, " ")
		valid := (now == "payments unsaved" && last != "payments saved") || now == "payments saved"
		if err != nil || response.Index < lastIndex || !valid {
			t.Errorf("%s changed from %q at index %d to %q at index %d, error %v, want one change to the restored "+
				"state, and no lower index",
				p.Name, last, lastIndex, now, response.Index, err)
			return
		}
		last, lastIndex = now, response.Index
	}
}

func TestRestoreContinuesAfterLeaderKill(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	large := registry.Instance{Metadata: map[string]string{"padding": strings.Repeat("x", 1000)}}
	registerMany(t, c.Leader().HTTP, 6_000, large)
	// sizes returns the numbers of instances of all services.
	sizes := func(node string) (sizes []string) {
		for _, s := range mustCall(t, node, apiclient.ListServices(apiclient.Query{})).Body.Services {
			sizes = append(sizes, fmt.Sprintf("%s:%d", s.Name, s.Instances))
		}
		return sizes
	}
	want := sizes(c.Leader().HTTP)
	file := filepath.Join(t.TempDir(), "snapshot")
	mustMuster(t, "snapshot", "save", file, "--addr", c.Nodes[0].HTTP)

	for _, throughLeader := range []bool{false, true} {
		before := register(t, c.Nodes[0].HTTP, "unsaved", "u1")
		leader := c.Leader()
		others := c.Others(leader)
		node := others[0]
		if throughLeader {
			node = leader
		}
		var output string
		var err error
		done := make(chan struct{})
		go func() {
			defer close(done)
			output, err = muster(t, "snapshot", "restore", file, "--addr", node.HTTP)
		}()
		waitFor(t, func(ctx context.Context) error {
			status, err := testcluster.NodeStatus(ctx, others[1].HTTP)
			if err == nil && status.AppliedIndex < before+3 {
				err = errors.New("the log has too few chunks of the snapshot")
			}
			return err
		})
		leader.Kill()
		killed := time.Now()
		<-done
		t.Logf("through the leader: %t; the restore ended %s after the kill", throughLeader, time.Since(killed))
		if throughLeader {
			if err == nil {
				t.Fatalf("the restore succeeded although its node was killed: %s", output)
			}
			output, err = muster(t, "snapshot", "restore", file, "--addr", others[0].HTTP+","+others[1].HTTP)
		}
		if err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		leader.Start()
		c.AwaitReady()
		testcluster.RequireSameState(t, c)
		if got := sizes(leader.HTTP); !slices.Equal(got, want) {
			t.Errorf("after the restore, the services are %v, want %v", got, want)
		}
	}
}
