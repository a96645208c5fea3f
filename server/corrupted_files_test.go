package server

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/codec"
)

func (n *testNode) path(names ...string) string {
	return filepath.Join(append([]string{n.conf.DataDir}, names...)...)
}

// clone returns a stopped node with a copy of the data directory of another.
func (w *testNetwork) clone(n *testNode) *testNode {
	w.t.Helper()
	c := w.newNode(n.conf.ID)
	copyDir(w.t, c.conf.DataDir, n.conf.DataDir)
	return c
}

func copyDir(t *testing.T, to, from string) {
	t.Helper()
	if err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)), os.Chmod(to, 0o700)); err != nil {
		t.Fatal(err)
	}
}

// snapshots returns the directories of the Raft snapshots, the oldest first.
func (n *testNode) snapshots() []string {
	n.t.Helper()
	found, err := filepath.Glob(n.path("raft", "snapshots", "*-*-*[0-9]"))
	if err != nil {
		n.t.Fatal(err)
	}
	return found
}

// newUsedNode returns a stopped node with a checkpoint, some snapshots and a log that continues after them, and its
// state. The newest snapshot includes at least the given number of entries.
func newUsedNode(t *testing.T, snapshots, entries int) (used *testNode, state string) {
	t.Helper()
	used = newTestNode(t, "n1")
	simulate(t, func(_ *testing.T, network *testNetwork) {
		n := network.newNode("n1")
		n.conf.DataDir = used.conf.DataDir
		n.mustStart()
		for i := 0; len(n.snapshots()) < snapshots || n.newestSnapshotIndex() < entries; i++ {
			n.register(fmt.Sprintf("p%03d", i%60))
			n.deregister(fmt.Sprintf("p%03d", (i+30)%60))
			time.Sleep(20 * time.Millisecond) // Raft checks the threshold every one to two seconds.
		}
		for i := range 10 {
			n.register(fmt.Sprintf("last%d", i))
		}
		state = n.state()
		n.stop()
	})
	return used, state
}

func (n *testNode) newestSnapshotIndex() int {
	n.t.Helper()
	found := n.snapshots()
	var term, index, created int
	if _, err := fmt.Sscanf(filepath.Base(found[len(found)-1]), "%d-%d-%d", &term, &index, &created); err != nil {
		n.t.Fatal(err)
	}
	return index
}

// wantStartError checks that the node does not start, and that the error explains in one line what to do.
func (n *testNode) wantStartError(parts ...string) {
	n.t.Helper()
	err := n.tryStart()
	if err == nil {
		n.t.Fatal("the node has started")
	}
	if strings.Contains(err.Error(), "\n") {
		n.t.Errorf("%q has more than one line", err)
	}
	for _, text := range parts {
		if !strings.Contains(err.Error(), text) {
			n.t.Errorf("%q does not contain %q", err, text)
		}
	}
}

// wantQuarantine checks that a file with this string in its name is in quarantine.
// If the string is empty, there must be none.
func (n *testNode) wantQuarantine(text string) {
	n.t.Helper()
	entries, err := os.ReadDir(n.path("quarantine"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.t.Fatal(err)
	}
	found := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.Contains(e.Name(), text) })
	if found != (text != "") {
		n.t.Errorf("the quarantine has %v, want %q", entries, text)
	}
}

func edit(t *testing.T, path string, change func(content []byte) []byte) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(content), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func replaceFile(t *testing.T, path, by string) {
	t.Helper()
	content, err := os.ReadFile(by)
	if err != nil {
		t.Fatal(err)
	}
	edit(t, path, func([]byte) []byte { return content })
}

func remove(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := os.Stat(path); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}
}

func empty([]byte) []byte { return nil }

func truncate(content []byte) []byte { return content[:len(content)/2] }

func zero(content []byte) []byte { return make([]byte, len(content)) }

func flipBit(content []byte) []byte {
	content[len(content)/2] ^= 1
	return content
}

// flipBitInData flips a bit in every copy of an instance's ID.
func flipBitInData(content []byte) []byte {
	return bytes.ReplaceAll(content, []byte("last7"), []byte("last6"))
}

func keepPages(pages int) func(content []byte) []byte {
	return func(content []byte) []byte { return content[:pages*os.Getpagesize()] }
}

func replaceText(from, to string) func(content []byte) []byte {
	return func(content []byte) []byte { return bytes.Replace(content, []byte(from), []byte(to), 1) }
}

// TestStartWithCorruptedFiles changes the files of a stopped node. The node must start with the right state, or refuse
// to start and explain what to do.
func TestStartWithCorruptedFiles(t *testing.T) {
	original, state := newUsedNode(t, 2, trailingLogs+10)
	other, _ := newUsedNode(t, 1, 0)
	const (
		checkpointMissing   = "checkpoint is missing"
		checkpointCorrupted = "corrupted checkpoint"
		snapshotCorrupted   = "corrupted Raft snapshot"
		joinAgain           = "let it rejoin"
	)
	noSnapshot := []string{"no snapshot covers the entries before the start of the Raft log", joinAgain}
	noLog := []string{"raft.db is missing or empty", joinAgain}

	for _, c := range []struct {
		name       string
		corrupt    func(t *testing.T, n *testNode)
		startError []string // strings in the error, or nil if the node must start
		log        string   // string that must be in the log once
		quarantine string
	}{
		{name: "no corruption", corrupt: func(*testing.T, *testNode) {}},
		{name: "unfinished files", log: "incomplete snapshot", corrupt: func(t *testing.T, n *testNode) {
			names := []string{".muster-new-1/node.json", "state.db.new", "raft/snapshots/9-99-9.tmp/state.bin"}
			for _, name := range names {
				path := n.path(name)
				err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("half"), 0o600))
				if err != nil {
					t.Fatal(err)
				}
			}
		}},

		{name: "checkpoint missing", log: checkpointMissing,
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.path("state.db")) }},
		{name: "checkpoint empty", log: checkpointMissing,
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("state.db"), empty) }},
		{name: "checkpoint truncated", log: checkpointCorrupted, quarantine: "state.db-",
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("state.db"), keepPages(3)) }},
		{name: "checkpoint with a flipped bit", log: checkpointCorrupted, quarantine: "state.db-",
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("state.db"), flipBitInData) }},
		{name: "checkpoint of zeros", log: checkpointCorrupted, quarantine: "state.db-",
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("state.db"), zero) }},
		{name: "checkpoint and newest snapshot corrupted", log: snapshotCorrupted, quarantine: "state.db-",
			corrupt: func(t *testing.T, n *testNode) {
				edit(t, n.path("state.db"), flipBitInData)
				edit(t, n.snapshots()[1]+"/state.bin", flipBit)
			}},
		{name: "no checkpoint and no valid snapshot", startError: noSnapshot, corrupt: func(t *testing.T, n *testNode) {
			remove(t, n.path("state.db"), n.snapshots()[0])
			edit(t, n.snapshots()[0]+"/meta.json", flipBit)
		}},
		{name: "checkpoint of another cluster", startError: []string{"belongs to cluster", "DataDir"},
			corrupt: func(t *testing.T, n *testNode) { replaceFile(t, n.path("state.db"), other.path("state.db")) }},

		{name: "snapshot with a flipped bit", log: snapshotCorrupted, quarantine: "-",
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.snapshots()[1]+"/state.bin", flipBit) }},
		{name: "snapshot with another index", log: snapshotCorrupted, quarantine: "-",
			corrupt: func(t *testing.T, n *testNode) {
				edit(t, n.snapshots()[1]+"/meta.json", replaceText(`"Index":`, `"Index":1`))
			}},
		{name: "snapshot without checksum", log: snapshotCorrupted, quarantine: "-",
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.snapshots()[1]+"/checksum") }},
		{name: "no snapshots", startError: noSnapshot,
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.snapshots()...) }},
		{name: "snapshot of another node", startError: []string{"another node"},
			corrupt: func(t *testing.T, n *testNode) {
				foreign := other.snapshots()[0]
				err := os.CopyFS(n.path("raft", "snapshots", filepath.Base(foreign)), os.DirFS(foreign))
				if err != nil && !errors.Is(err, fs.ErrExist) {
					t.Fatal(err)
				}
				replaceFile(t, n.snapshots()[1]+"/checksum", foreign+"/checksum")
			}},

		{name: "log missing", startError: noLog,
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.path("raft", "raft.db")) }},
		{name: "log and checkpoint missing", startError: noLog,
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.path("raft", "raft.db"), n.path("state.db")) }},
		{name: "log and snapshots missing", startError: noLog,
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.path("raft")) }},
		{name: "log truncated", startError: []string{"corrupted", "raft.db", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("raft", "raft.db"), keepPages(5)) }},
		{name: "log with a flipped bit", startError: []string{"corrupted", "checksum", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("raft", "raft.db"), flipBitInData) }},
		{name: "log of zeros", startError: []string{"corrupted", "raft.db", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("raft", "raft.db"), zero) }},
		{name: "log of another node", startError: []string{"another node", joinAgain},
			corrupt: func(t *testing.T, n *testNode) {
				replaceFile(t, n.path("raft/raft.db"), other.path("raft/raft.db"))
			}},

		{name: "identity missing", startError: []string{"node.json", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { remove(t, n.path("node.json")) }},
		{name: "identity with a flipped bit", startError: []string{"node.json is corrupted", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("node.json"), flipBit) }},
		{name: "identity truncated", startError: []string{"node.json is corrupted", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { edit(t, n.path("node.json"), truncate) }},
		{name: "identity of another node", startError: []string{"another node", joinAgain},
			corrupt: func(t *testing.T, n *testNode) { replaceFile(t, n.path("node.json"), other.path("node.json")) }},
		{name: "identity of a newer format", startError: []string{"node.json uses format 2", "upgrade Muster"},
			corrupt: func(t *testing.T, n *testNode) {
				edit(t, n.path("node.json"), replaceText(`"format": 1`, `"format": 2`))
			}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, network *testNetwork) {
				n := network.clone(original)
				c.corrupt(t, n)
				if c.startError != nil {
					n.wantStartError(c.startError...)
					n.wantStartError(c.startError...) // The first start changes nothing.
					return
				}
				n.mustStart()
				if got := n.state(); got != state {
					t.Errorf("%s, want %s", got, state)
				}
				log := n.log.String()
				if (c.log != "" && strings.Count(log, c.log) != 1) ||
					(c.log == "" && strings.Contains(log, "level=WARN")) {
					t.Errorf("want %q once in the log", c.log)
				}
				n.register("one-more")
				after := n.state()
				n.stop()
				n.mustStart()
				if got := n.state(); got != after {
					t.Errorf("after another start: %s, want %s", got, after)
				}
				n.wantQuarantine(c.quarantine)
			})
		})
	}
}

func TestStartWithOlderLogOrCheckpoint(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		n := network.newNode("n1")
		n.mustStart()
		n.register("p1")
		n.stop()
		old := network.clone(n)
		n.mustStart()
		for i := range 10 {
			n.register(fmt.Sprintf("p%d", i))
		}
		state := n.state()
		n.stop()
		newer := network.clone(n)
		replaceFile(t, n.path("raft/raft.db"), old.path("raft/raft.db"))
		n.wantStartError("lost or replaced by an older copy", "is ahead of both the log", "let it rejoin")

		replaceFile(t, newer.path("state.db"), old.path("state.db"))
		newer.mustStart()
		if got := newer.state(); got != state {
			t.Errorf("with an older checkpoint: %s, want %s", got, state)
		}
	})
}

func TestStartWithCheckpointOfNewerFormat(t *testing.T) {
	n := newTestNode(t, "n1")
	n.mustStart()
	n.register("p1")
	n.stop()
	db, err := bbolt.Open(n.path("state.db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		meta := tx.Bucket([]byte("meta"))
		header, err := codec.VerifyChecksum(meta.Get([]byte("header")))
		if err != nil {
			return err
		}
		header = replaceText(`"min_reader":2`, `"min_reader":99`)(header)
		return meta.Put([]byte("header"), codec.AppendChecksummed(nil, header))
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	n.wantStartError("state.db", "newer file format", "upgrade Muster")
	n.wantQuarantine("")
}

// corruptions returns the number of random corruptions in a test.
func corruptions(t *testing.T) int {
	return int(testutil.EnvNumber(t, "MUSTER_CORRUPTIONS", testutil.ShortOr[uint64](5, 25)))
}

// results counts the results of random corruptions by their kind.
type results map[string]int

func (r results) add(c testutil.Corruption, result string) { r[c.Kind()+": "+result]++ }

func (r results) String() string {
	var lines []string
	for _, result := range slices.Sorted(maps.Keys(r)) {
		lines = append(lines, fmt.Sprintf("%4d  %s", r[result], result))
	}
	return strings.Join(lines, "\n")
}

// startCorrupted starts a node with a corrupted file, and returns the result. The node must have the state that check
// expects, and again after another write. Or it must stop with an error that explains in one line what to do.
func (n *testNode) startCorrupted(c testutil.Corruption, check func() error) (result string) {
	n.t.Helper()
	logged := len(n.log.String())
	err := n.tryStart()
	for trial := 0; trial < 2 && err == nil; trial++ {
		testutil.Eventually(n.t, testTimeout, func() error {
			select {
			case err = <-n.Failed():
				return nil
			default:
				if err := n.Ready(); err != nil {
					return err
				}
				return check()
			}
		})
		if err == nil {
			n.register("p000")
		}
	}
	if err != nil {
		text := err.Error()
		helpful := strings.Contains(text, "let it rejoin") || strings.Contains(text, "upgrade Muster")
		if strings.Contains(text, "\n") || !helpful {
			n.t.Errorf("%s: the error does not explain in one line what to do: %q", c, text)
		}
		n.stop()
		return "refused"
	}
	log := n.log.String()[logged:]
	for _, text := range []string{"corrupted", "is missing"} {
		if strings.Contains(log, text) {
			return "repaired"
		}
	}
	return "harmless"
}

func TestRandomCorruptionOfSingleNode(t *testing.T) {
	original, _ := newUsedNode(t, 2, trailingLogs+10)
	original.mustStart()
	original.register("p000") // startCorrupted registers the same instance, which changes nothing.
	state := original.state()
	original.stop()
	simulate(t, func(t *testing.T, network *testNetwork) {
		n := network.clone(original)
		random, counts := testutil.NewRand(t), results{}
		for range corruptions(t) {
			copyDir(t, n.conf.DataDir, original.conf.DataDir)
			c := testutil.CorruptFile(t, random, n.conf.DataDir)
			counts.add(c, n.startCorrupted(c, func() error {
				if got := n.state(); got != state {
					t.Fatalf("%s: %s, want %s", c, got, state)
				}
				return nil
			}))
			n.stop()
			if t.Failed() {
				return
			}
		}
		t.Logf("\n%s", counts)
	})
}

func TestRandomCorruptionInCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		n := nodes[2]
		for i := 0; i < 150 || len(n.snapshots()) == 0; i++ {
			nodes[i%3].register(fmt.Sprintf("p%03d", i%150))
			nodes[i%3].deregister(fmt.Sprintf("p%03d", (i+75)%150))
			time.Sleep(10 * time.Millisecond) // Raft checks the threshold every one to two seconds.
		}
		random, counts := testutil.NewRand(t), results{}
		for trial := range corruptions(t) {
			n.stop()
			backup := filepath.Join(t.TempDir(), "backup")
			copyDir(t, backup, n.conf.DataDir)
			nodes[random.IntN(2)].register(fmt.Sprintf("p%03d", 150+trial))
			c := testutil.CorruptFile(t, random, n.conf.DataDir)
			check := func() error {
				self, other := n.node.Self(), nodes[0].node.Self()
				if self.AppliedIndex != other.AppliedIndex {
					return fmt.Errorf("the node is at index %d, and the others at %d", self.AppliedIndex,
						other.AppliedIndex)
				}
				if self.StateHash != other.StateHash {
					t.Fatalf("%s: %s at index %d, want %s", c, n.state(), self.AppliedIndex, nodes[0].state())
				}
				return nil
			}
			counts.add(c, n.startCorrupted(c, check))
			if t.Failed() {
				return
			}
			if n.Server == nil {
				copyDir(t, n.conf.DataDir, backup)
				n.mustStart()
				testutil.Eventually(t, testTimeout, check)
			}
		}
		t.Logf("\n%s", counts)
	})
}
