package server

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// kill stops the node, and leaves its lock file as a process does that is killed.
func (n *testNode) kill() {
	n.t.Helper()
	path := filepath.Join(n.conf.DataDir, "lock")
	whileRunning, err := os.ReadFile(path)
	if err == nil {
		n.stop()
		err = os.WriteFile(path, whileRunning, 0o600)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// wantStarts expects one start of a node for each value, which says whether it followed a crash.
func (n *testNode) wantStarts(name string, afterCrash ...bool) {
	n.t.Helper()
	var got []bool
	for _, start := range n.recordedStarts(name) {
		got = append(got, start.AfterCrash)
	}
	if !slices.Equal(got, afterCrash) {
		n.t.Errorf("%s has the starts %+v, want after_crash %v", n.conf.ID, n.recordedStarts(name), afterCrash)
	}
}

func TestEachProcessRecordsItsStartOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		transferLeadership(t, nodes) // An election is no start.
		time.Sleep(2 * time.Second)

		nodes[0].kill()
		nodes[1].stop()
		nodes[2].stop()
		for _, n := range nodes {
			n.conf.Version = "9.9"
			if err := n.tryStart(); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes {
			n.awaitStartRecords(nodes...)
		}
		nodes[0].stop()
		nodes[0].mustStart()
		idleAt := nodes[0].machine.Applied()
		time.Sleep(5 * time.Second)

		for _, n := range nodes {
			n.wantStarts("n1", false, true, false)
			n.wantStarts("n2", false, false)
			n.wantStarts("n3", false, false)
			if applied := n.machine.Applied(); applied != idleAt {
				t.Errorf("%s has applied entry %d, want no entry after %d", n.conf.ID, applied, idleAt)
			}
		}
		if start := nodes[0].recordedStarts("n2")[1]; start.Version != "9.9" {
			t.Errorf("got %+v, want version 9.9", start)
		}
	})
}

func TestStartIsRecordedQuietlyOnceThereIsALeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for _, n := range nodes {
			n.stop()
		}
		alone := nodes[0]
		before := strings.Count(alone.log.String(), "\n")
		if err := alone.tryStart(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if lines := strings.Count(alone.log.String(), "\n") - before; lines > 20 {
			t.Errorf("the node has logged %d lines without a leader, want far fewer than one for each try", lines)
		}

		nodes[1].mustStart()
		testutil.Eventually(t, testTimeout, alone.Ready)
		alone.awaitStartRecords(alone)
		starts := alone.recordedStarts("n1")
		if late := time.Unix(0, starts[1].At).Sub(alone.startedAt); late > time.Second {
			t.Errorf("the record has a time %s after the start, want the time of the start", late)
		}
	})
}

func TestReplicaRecordsItsStart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		replica := network.newNode("r1")
		replica.conf.Join = nodes[0].conf.Join
		replica.conf.NonVoter = true
		replica.mustStart()
		nodes[0].awaitStartRecords(replica)
		nodes[0].wantStarts("r1", false)
	})
}
