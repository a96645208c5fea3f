package consensus

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/memlimit"
)

// smallDisk gives a node the lowest limit for its log.
func smallDisk(c *testConfig) { c.Disk = func() diskspace.Usage { return diskspace.Usage{Total: 1} } }

// largeCommand returns a command of 1 MiB that adds little to the state.
func largeCommand() EncodedCommand {
	return EncodedCommand{Data: []byte("large" + strings.Repeat(clustertest.Padding, 1<<20))}
}

type snapshotOfSize struct {
	Storage
	bytes int64
}

func (s snapshotOfSize) NewestSnapshot() (uint64, int64) { return 1, s.bytes }

func TestLimitOfTheLogDependsOnDiskAndState(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ free, snapshot, want int64 }{ // in MiB; 100 are reserved
		"large disk":        {10000, 1, 64},
		"small disk":        {140, 1, 20},
		"below the reserve": {50, 1, 8},
		"large state":       {10000, 500, 1000},
	} {
		n := &Node{storage: snapshotOfSize{bytes: c.snapshot << 20}, config: Config{Disk: func() diskspace.Usage {
			return diskspace.Usage{Total: 1 << 40, Free: uint64(c.free) << 20, Reserve: 100 << 20}
		}}}
		if got, _ := n.logLimit(); got != c.want<<20 {
			t.Errorf("%s: the limit is %d MiB, want %d", name, got>>20, c.want)
		}
	}
}

func TestLogIsLimitedInBytesOnAllNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, smallDisk)
		leader := c.leader()
		late := c.others(leader)[0]
		late.stop()
		for i := range testutil.ShortOr(14, 24) {
			if i == 12 {
				late.start() // It needs a snapshot, while the writes go on.
			}
			if _, err := leader.Propose(testContext(t), largeCommand()); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			time.Sleep(2 * logCheckInterval)
		}
		for _, n := range c.nodes {
			if err := n.machine.WaitForIndex(testContext(t), leader.machine.Applied()); err != nil {
				t.Fatalf("%s has not caught up: %v", n.config.Name, err)
			}
			time.Sleep(3 * logCheckInterval)
			if got := n.LogBytes(); got > minLogBytes+1<<20 {
				t.Errorf("the log of %s has %d bytes, want about %d at most", n.config.Name, got, minLogBytes)
			}
		}
		late.logs.WaitFor(t, "Installed remote snapshot")
	})
}

func TestLeaderReplacesACorruptedSnapshotThatAFollowerNeeds(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1, func(c *testConfig) { c.TrailingLogs = 1 })
		leader := c.leader()
		index := c.commit("before")
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(leader.config.DataDir, "raft", "snapshots", "*", "state.bin"))
		if len(files) != 1 {
			t.Fatalf("the leader has the snapshots %q, want one", files)
		}
		if err := os.Truncate(files[0], 1); err != nil {
			t.Fatal(err)
		}
		if err := c.addReplica("n2").machine.WaitForIndex(testContext(t), index); err != nil {
			t.Errorf("the new node has not caught up: %v", err)
		}
		leader.logs.WaitFor(t, "snapshot is corrupted")
	})
}

func TestFullLogRefusesOnlyLargeWritesUntilTheNextSnapshot(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2, smallDisk)
		leader := c.leader()
		follower := c.others(leader)[0]
		leader.machine.NoSnapshots.Store(true)
		write := func(c EncodedCommand) error {
			_, err := follower.Propose(testContext(t), c)
			return err
		}
		for i := range minLogBytes >> 20 {
			if err := write(largeCommand()); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
		}
		time.Sleep(time.Second)
		err := write(largeCommand())
		if !errors.Is(err, fault.ErrOverloaded) || fault.IsUnknown(err) || !strings.Contains(err.Error(), "log_bytes") {
			t.Errorf("the error is %v, want ErrOverloaded with a known outcome and the name of the limit", err)
		}
		if got := leader.Refusals()["log_bytes"](); got != 1 {
			t.Errorf("%d refusals were counted, want 1", got)
		}
		if err := write(EncodedCommand{Data: []byte("small")}); err != nil {
			t.Errorf("a small write: %v, want no error", err)
		}
		leader.machine.NoSnapshots.Store(false)
		testutil.Eventually(t, testTimeout, func() error { return write(largeCommand()) })
	})
}

func TestNodeWithLittleMemoryHasSmallerBatchesOfEntries(t *testing.T) {
	t.Parallel()
	for limit, want := range map[memlimit.Node]int{0: 16, 32 << 20: 4, 200 << 20: 8, 8 << 30: 16} {
		c := Config{MemoryLimit: limit}
		if got := c.raftConfig("id", false, slog.Default()).MaxAppendEntries; got != want {
			t.Errorf("with %d MiB a batch has %d entries, want %d", limit>>20, got, want)
		}
	}
}
