package raftlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/diskstall"
)

// requireSnapshots checks which snapshots are listed, and that the directory has no others.
func (n *testNode) requireSnapshots(s *Store, want ...uint64) {
	n.t.Helper()
	snapshots, err := s.Snapshots().List()
	n.must(err)
	var got []uint64
	for _, meta := range snapshots {
		got = append(got, meta.Index)
	}
	dirs, err := filepath.Glob(n.path("snapshots", "*"))
	if !slices.Equal(got, want) || err != nil || len(dirs) != len(want) {
		n.t.Fatalf("got snapshots %d in %q, want %d", got, dirs, want)
	}
}

func (n *testNode) requireQuarantined(prefixes ...string) {
	n.t.Helper()
	paths, err := filepath.Glob(filepath.Join(n.dir, "quarantine", "*"))
	ok := err == nil && len(paths) == len(prefixes)
	for i := 0; ok && i < len(paths); i++ {
		ok = strings.HasPrefix(filepath.Base(paths[i]), prefixes[i])
	}
	if !ok {
		n.t.Errorf("the quarantine has %q, want %q", paths, prefixes)
	}
}

func TestCorruptedSnapshotIsReplacedByOlderOne(t *testing.T) {
	truncate := func(path string) error { return os.Truncate(path, 0) }
	cut := func(path string) error { return os.Truncate(path, 1) }
	for name, test := range map[string]struct {
		file    string
		corrupt func(path string) error
		reason  string
	}{
		"content missing":    {"state.bin", os.Remove, "content"},
		"content truncated":  {"state.bin", truncate, "content"},
		"meta.json missing":  {"meta.json", os.Remove, "meta.json"},
		"meta.json cut":      {"meta.json", cut, "meta.json"},
		"checksum missing":   {"checksum", os.Remove, "incomplete"},
		"checksum cut":       {"checksum", cut, "checksum file"},
		"checksum truncated": {"checksum", truncate, "checksum file"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			var id string
			n.use(func(s *Store) {
				n.createSnapshot(s, 4, 1)
				id = n.createSnapshot(s, 8, 1)
			})
			n.must(test.corrupt(n.path("snapshots", id, test.file)))
			n.use(func(s *Store) { n.requireSnapshots(s, 4) })
			n.requireQuarantined(id)
			output := n.output.String()
			if strings.Count(output, "quarantined") != 1 || !strings.Contains(output, test.reason) {
				t.Errorf("it logged:\n%s, want one quarantine because of %q", output, test.reason)
			}
		})
	}
}

func TestEveryFlippedBitOfASnapshotIsDetected(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	defer n.close(s)
	id := n.createSnapshot(s, 8, 1)
	for _, file := range []string{"meta.json", "state.bin", "checksum"} {
		path := n.path("snapshots", id, file)
		good, err := os.ReadFile(path)
		n.must(err)
		for at := range good {
			corrupted := slices.Clone(good)
			corrupted[at] ^= 1 << (at % 8)
			n.must(os.WriteFile(path, corrupted, 0o600))
			if _, ok := errors.AsType[snapshotCorruption](s.snapshots.verify(id)); !ok {
				t.Errorf("the flipped bit in byte %d of %s was not detected", at, file)
			}
		}
		n.must(os.WriteFile(path, good, 0o600))
	}
	n.must(s.snapshots.verify(id))
}

func TestLogWithoutIntactSnapshotIsRefused(t *testing.T) {
	n := newTestNode(t)
	var id string
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(commands(1, 5, 9)))
		id = n.createSnapshot(s, 8, 1)
	})
	editFile(t, n.path("snapshots", id, "state.bin"), func(content []byte) []byte { return append(content, 'x') })
	s := n.open()
	defer n.close(s)
	_, err := s.Recover(9)
	requireError(t, err, errSnapshotMissing, "entries 5 to 9", joinAgain)
}

func TestSnapshotOfAnotherNodeIsRefused(t *testing.T) {
	other, n := newTestNode(t), newTestNode(t)
	other.raftID = "node-9"
	var id string
	other.use(func(s *Store) { id = other.createSnapshot(s, 8, 1) })
	n.use(func(*Store) {})
	n.must(os.Rename(other.path("snapshots", id), n.path("snapshots", id)))
	n.requireRefusal(errWrongNode, "node-9", id)
}

func TestSnapshotWithNewerFormatIsRefused(t *testing.T) {
	n := newTestNode(t)
	var id string
	n.use(func(s *Store) { id = n.createSnapshot(s, 8, 1) })
	b, err := codec.EncodeJSON(checksumFile{Format: fileFormat + 1, RaftID: n.raftID})
	n.must(err)
	n.must(os.WriteFile(n.path("snapshots", id, "checksum"), b, 0o600))
	n.requireRefusal(ErrNewerFormat, "format 2", "upgrade Muster")
}

func TestUnfinishedSnapshotIsRemovedAtStart(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	n.createSnapshot(s, 4, 1)
	sink, err := s.Snapshots().Create(1, 8, 1, servers(n.raftID), 1, transport(t))
	n.must(err)
	_, err = io.WriteString(sink, "half of")
	n.must(err)
	n.close(s)
	n.use(func(s *Store) { n.requireSnapshots(s, 4) })
	n.requireQuarantined()
	_ = sink.Cancel() // closes its file
}

func TestSnapshotCanBeClosedOrCanceledTwice(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	defer n.close(s)
	for _, end := range []func(sink raft.SnapshotSink) error{
		func(sink raft.SnapshotSink) error { return errors.Join(sink.Close(), sink.Close(), sink.Cancel()) },
		func(sink raft.SnapshotSink) error { return errors.Join(sink.Cancel(), sink.Cancel()) },
	} {
		sink, err := s.Snapshots().Create(1, 8, 1, servers(n.raftID), 1, transport(t))
		n.must(errors.Join(err, end(sink)))
	}
	n.requireSnapshots(s, 8)
}

type failingSink struct {
	raft.SnapshotSink
	err error
}

func (s failingSink) Write([]byte) (int, error) { return 0, s.err }
func (s failingSink) Close() error              { return errors.Join(s.err, s.Cancel()) }

func TestFailedSnapshotEndsNodeUnlessDiskIsFull(t *testing.T) {
	for err, fatal := range map[error]bool{errDisk: true, syscall.ENOSPC: false, syscall.EDQUOT: false} {
		for name, use := range map[string]func(raft.SnapshotSink) error{
			"write": func(s raft.SnapshotSink) error {
				_, err := io.WriteString(s, "content")
				return errors.Join(err, s.Cancel())
			},
			"close": raft.SnapshotSink.Close,
		} {
			t.Run(fmt.Sprintf("%s: %v", name, err), func(t *testing.T) {
				n := newTestNode(t)
				s := n.open()
				file, createErr := s.snapshots.files.Create(1, 8, 1, servers(n.raftID), 1, transport(t))
				n.must(createErr)
				if got := use(&snapshotSink{SnapshotSink: failingSink{file, err}, store: s.snapshots}); !errors.Is(got,
					err) {
					t.Errorf("got error %v, want %v", got, err)
				}
				if reported := n.failure() != nil; reported != fatal {
					t.Errorf("reported: %v, want %t", n.failure(), fatal)
				}
				n.requireSnapshots(s)
				n.close(s)
			})
		}
	}
}

func TestSnapshotThatCannotBeRestored(t *testing.T) {
	errRestore := errors.New("restore a snapshot: it has format 9")
	t.Run("at the start", func(t *testing.T) { // Raft alone would use the older snapshot.
		n := newTestNode(t)
		s := n.open()
		n.must(s.Log().StoreLogs(commands(1, 1, 9)))
		n.createSnapshot(s, 4, 1)
		n.createSnapshot(s, 8, 1)
		_, err := n.tryStartRaft(s, &testFSM{restoreErr: errRestore})
		requireError(t, err, errRestore)
		n.close(s)
	})
	t.Run("from the leader", func(t *testing.T) {
		n := newTestNode(t)
		s := n.open()
		f := n.startRaft(s, &testFSM{restoreErr: errRestore})
		if err := f.installSnapshot(2, 8, 2); err == nil {
			t.Error("the leader received a success")
		}
		requireError(t, n.waitForFailure(), errRestore)
		f.stop()
		n.close(s)
	})
}

func TestLargeSnapshotIsSyncedInPieces(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	sink, err := s.Snapshots().Create(1, 8, 1, servers(n.raftID), 1, transport(t))
	n.must(err)
	_, err = sink.Write(make([]byte, 2*diskstall.PieceBytes))
	n.must(err)
	n.must(os.Remove(n.path("snapshots", sink.ID()+tmpSuffix, contentName))) // So the next sync fails.
	_, err = sink.Write(make([]byte, diskstall.PieceBytes-1))
	n.must(err)
	if _, err := sink.Write([]byte{0}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the end of a piece: %v, want the error of its sync", err)
	}
	n.must(sink.Cancel())
	n.close(s)
}

func TestSpoolKeepsOnlyWholeSnapshotsThatFitOnTheDisk(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) {
		file, err := s.Spool(strings.NewReader("snapshot"), 8)
		n.must(err)
		if content, err := io.ReadAll(file); string(content) != "snapshot" || err != nil {
			t.Errorf("the copy has %q, %v, want snapshot", content, err)
		}
		n.must(file.Close())
		if _, err := s.Spool(strings.NewReader("snap"), 8); !errors.Is(err, io.EOF) {
			t.Errorf("half a snapshot: %v, want EOF", err)
		}
		if _, err := s.Spool(strings.NewReader(""), 1<<60); !errors.Is(err, fault.ErrDiskFull) {
			t.Errorf("a snapshot that is larger than the disk: %v, want ErrDiskFull", err)
		}
		if files, err := os.ReadDir(n.path("snapshots")); len(files) > 0 || err != nil {
			t.Errorf("these files are left: %v, %v", files, err)
		}
	})
}

func TestSnapshotThatIsCorruptedWhileTheNodeRunsNeedsANewOne(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	id := n.createSnapshot(s, 8, 1)
	editFile(t, n.path("snapshots", id, contentName), func([]byte) []byte { return []byte("9") })
	if _, _, err := s.Snapshots().Open(id); err == nil {
		t.Error("the snapshot was opened")
	}
	if !s.NeedsSnapshot() {
		t.Error("the store needs no new snapshot")
	}
	if n.createSnapshot(s, 9, 1); s.NeedsSnapshot() {
		t.Error("the store still needs a snapshot after a new one")
	}
	n.close(s)
}
