package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// Some tests need a network namespace. If the machine does not allow one, they are skipped.
func TestMain(m *testing.M) {
	if err := testcluster.EnterNamespace(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	testcluster.RunTests(m)
}

// trials returns how often a test injects its fault.
func trials(t *testing.T, defaultTrials int) int {
	return int(testutil.EnvNumber(t, "MUSTER_FAULTS", uint64(defaultTrials)))
}

// frequentSnapshots makes nodes take snapshots every few seconds and keep little log, so that faults also hit snapshots
// and their transfer to nodes that were down.
var frequentSnapshots = []string{"--snapshot-threshold", "200", "--trailing-logs", "20"}

// One to three random nodes are killed at a time.
func TestKilledNodesLoseNoAcknowledgedWrite(t *testing.T) {
	c := testcluster.StartProcesses(t, 3, frequentSnapshots...)
	random := testutil.NewRand(t)
	w := workload.StartWriters(t, c, workload.Options{Writers: 8})
	n := trials(t, 8)
	for range n {
		killRandomNodes(c, w, random)
		w.Verify(c.Nodes[random.IntN(3)])
	}
	w.StopAndVerify()
	t.Logf("%d trials: %s", n, w.Stats())
}

// awaitRandomMoment waits until the cluster is busy with writes, and then for a random time.
func awaitRandomMoment(w *workload.Writers, random *rand.Rand) {
	w.Await(20)
	time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
}

// killRandomNodes kills one to three nodes at a random moment and restarts them.
func killRandomNodes(c *testcluster.Processes, w *workload.Writers, random *rand.Rand) {
	awaitRandomMoment(w, random)
	killed := random.Perm(3)[:1+random.IntN(3)]
	for _, i := range killed {
		c.Nodes[i].Kill()
	}
	if len(killed) == 1 && random.IntN(2) == 0 {
		w.Await(300) // so that the node needs a snapshot
	}
	for _, i := range killed {
		c.Nodes[i].Start()
	}
	c.AwaitReady()
}

// All nodes lose power at the same time, and with it everything that was not synced to disk.
func TestPowerFailureLosesNoAcknowledgedWrite(t *testing.T) {
	disks, data := make([]*testcluster.Disk, 3), make([]string, 3)
	for i := range disks {
		disks[i] = testcluster.NewDisk(t, 128)
		data[i] = filepath.Join(disks[i].Path, "data")
	}
	c := testcluster.StartProcessesWithData(t, data, frequentSnapshots...)
	random := testutil.NewRand(t)
	w := workload.StartWriters(t, c, workload.Options{Writers: 8})
	n := trials(t, 2)
	for range n {
		awaitRandomMoment(w, random)
		var cuts sync.WaitGroup
		for _, d := range disks {
			cuts.Go(d.CutPower)
		}
		cuts.Wait()
		for i, p := range c.Nodes {
			p.Kill()
			disks[i].Restore()
		}
		for _, p := range c.Nodes {
			p.Start()
		}
		c.AwaitReady()
		w.Verify(c.Nodes[random.IntN(3)])
	}
	w.StopAndVerify()
	t.Logf("%d power failures: %s", n, w.Stats())
}

// Nodes are stopped with SIGTERM and restarted, one after the other. Clients may have to retry a write: the kernel
// resets a connection that arrives at the moment at which a node closes its listener.
func TestRollingRestartFailsNoWrite(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	w := workload.StartWriters(t, c, workload.Options{Writers: 8})
	n := trials(t, 2)
	for range n {
		for _, p := range c.Nodes {
			w.Await(100)
			if err := p.Stop(); err != nil {
				t.Fatalf("%s: %v\n%s", p.Name, err, p.Log())
			}
			w.Await(50)
			p.Start()
			c.AwaitReady()
		}
	}
	w.StopAndVerify()
	if unknown := w.Stats().Unknown; len(unknown) > 0 {
		t.Errorf("the outcome of %d writes is unknown, of the first because of: %v", len(unknown), unknown[0])
	}
	t.Logf("%d rounds: %s; the slowest leadership transfer took %s", n, w.Stats(), slowestTransfer(t, c))
}

// slowestTransfer reads from the logs of the nodes how long leadership transfers took.
func slowestTransfer(t *testing.T, c *testcluster.Processes) (slowest time.Duration) {
	t.Helper()
	transfer := regexp.MustCompile(`leadership transferred.* took=(\S+)`)
	for _, p := range c.Nodes {
		for _, match := range transfer.FindAllStringSubmatch(p.Log(), -1) {
			took, err := time.ParseDuration(match[1])
			if err != nil {
				t.Fatal(err)
			}
			slowest = max(slowest, took)
		}
	}
	if slowest == 0 {
		t.Error("no node has logged a leadership transfer")
	}
	return slowest
}

// The leader receives writes while both followers are paused, and is killed. It must not have acknowledged any.
func TestWriteWithoutMajorityIsNotAcknowledged(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	for n := range trials(t, 1) {
		leader := c.Leader()
		followers := c.Others(leader)
		for _, p := range followers {
			p.Pause()
		}
		// Without followers, the leader steps down in this time.
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		var writes sync.WaitGroup
		for i := range 4 {
			writes.Go(func() {
				url := leader.HTTP + api.PathInstance("isolated", fmt.Sprintf("i%d-%d", n, i))
				response, err := testcluster.Do(ctx, http.MethodPut, url, `{"address": "10.0.0.9", "port": 8080}`)
				if err == nil && response.Status < 300 {
					t.Errorf("a leader without followers has acknowledged %s", url)
				}
			})
		}
		writes.Wait()
		cancel()
		leader.Kill()
		for _, p := range followers {
			p.Resume()
		}
		c.AwaitReady()
		leader.Start()
		c.AwaitReady()
	}
	testcluster.RequireSameState(t, c)
}

// The power fails directly after a node has voted to form a cluster.
// The vote must survive, or the node could vote again.
func TestBootstrapVoteSurvivesAPowerFailure(t *testing.T) {
	disk, address := testcluster.NewDisk(t, 32), testutil.FreeAddress(t)
	p := testcluster.StartProcess(t, "--bootstrap-expect", "3", "--data-dir", filepath.Join(disk.Path, "data"),
		"--peer-addr", address)
	other, err := peer.Open(t.Context(), peer.Config{
		Network: peer.TCP{}, Listen: "127.0.0.1:0", RaftID: "other", Log: slog.New(slog.DiscardHandler),
		ClusterID: func() string { return "" }, RecordCluster: func(_, _, _ string) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	requestVote := func(clusterID string) error {
		var self api.Self
		testutil.Eventually(t, time.Minute, func() (err error) {
			self, err = testcluster.NodeStatus(t.Context(), p.HTTP)
			return err
		})
		vote := fmt.Appendf(nil, `{"cluster_id":%q,"voters":[{"raft_id":"other"},{"raft_id":%q}]}`, clusterID,
			self.RaftID)
		_, err := other.Call(t.Context(), peer.Address{HostPort: address}, "bootstrap/vote", vote)
		return err
	}

	if err := requestVote("first"); err != nil {
		t.Fatalf("the first request returned %v, want a vote", err)
	}
	disk.CutPower()
	p.Kill()
	disk.Restore()
	p.Start()
	if err := requestVote("second"); !errors.Is(err, fault.ErrConflict) ||
		!strings.Contains(err.Error(), "agreed to bootstrap cluster first") {
		t.Errorf("the second request returned %v, want a conflict that names the first cluster", err)
	}
}
