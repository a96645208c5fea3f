package disks

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/raftlog"
)

// smallStore is a Raft store with a disk of 256 KiB for its snapshots.
type smallStore struct {
	*raftlog.Store
	usage   func() diskspace.Usage // may be nil
	t       *testing.T
	dataDir string
	disk    string // mount point
}

func newSmallStore(t *testing.T) *smallStore {
	t.Helper()
	s := &smallStore{t: t, dataDir: t.TempDir()}
	s.disk = filepath.Join(s.dataDir, "raft", "snapshots")
	s.open()
	t.Cleanup(func() { must(t, s.Close()) })
	if err := unix.Mount("none", s.disk, "tmpfs", 0, "size=256k,nr_inodes=256"); err != nil {
		testutil.SkipUnavailable(t, "a disk can't be mounted: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(s.disk, unix.MNT_DETACH)) })
	return s
}

func (s *smallStore) open() {
	s.t.Helper()
	store, err := raftlog.Open(raftlog.Config{
		DataDir: s.dataDir, RaftID: "n1", New: s.Store == nil, Disk: s.usage,
		OnFailure: func(err error) { s.t.Errorf("the store has failed with %v, want that it continues", err) },
		Logger:    slog.New(slog.DiscardHandler), RaftLogger: hclog.NewNullLogger(),
	})
	must(s.t, err)
	s.Store = store
}

func (s *smallStore) beginSnapshot(index uint64) (raft.SnapshotSink, error) {
	address, transport := raft.NewInmemTransport("")
	return s.Snapshots().
		Create(1, index, 1, raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: address}}}, 1, transport)
}

func (s *smallStore) createSnapshot(index uint64) {
	s.t.Helper()
	sink, err := s.beginSnapshot(index)
	must(s.t, err)
	_, err = fmt.Fprint(sink, index)
	must(s.t, errors.Join(err, sink.Close()))
}

// requireSnapshots checks which snapshots are listed, and that the disk has no others.
func (s *smallStore) requireSnapshots(want ...uint64) {
	s.t.Helper()
	snapshots, err := s.Snapshots().List()
	must(s.t, err)
	var got []uint64
	for _, meta := range snapshots {
		got = append(got, meta.Index)
	}
	dirs, err := os.ReadDir(s.disk)
	if !slices.Equal(got, want) || err != nil || len(dirs) != len(want) {
		s.t.Fatalf("got snapshots %d in %v, want %d", got, dirs, want)
	}
}

// fillDisk creates files of the given size until the disk is full, and then removes some.
// It returns how to remove the rest.
func (s *smallStore) fillDisk(size, spare int) (free func()) {
	s.t.Helper()
	var paths []string
	remove := func(count int) {
		for range count {
			must(s.t, os.Remove(paths[len(paths)-1]))
			paths = paths[:len(paths)-1]
		}
	}
	for {
		path := filepath.Join(s.disk, fmt.Sprintf("filler-%d", len(paths)))
		err := os.WriteFile(path, make([]byte, size), 0o600)
		if _, statErr := os.Stat(path); statErr == nil {
			paths = append(paths, path)
		}
		if errors.Is(err, syscall.ENOSPC) {
			remove(spare)
			return func() { remove(len(paths)) }
		}
		must(s.t, err)
	}
}

// The disk is full when the checksum is written, after hashicorp/raft has finished the snapshot.
func TestFullDiskAtTheEndOfASnapshotKeepsOlderSnapshots(t *testing.T) {
	for name, fill := range map[string]func(*smallStore) func(){
		"no files left": func(s *smallStore) func() { return s.fillDisk(0, 0) },
		"no bytes left": func(s *smallStore) func() { return s.fillDisk(os.Getpagesize(), 2) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSmallStore(t)
			s.createSnapshot(4)
			s.createSnapshot(8)
			for index := uint64(12); index < 20; index++ {
				sink, err := s.beginSnapshot(index)
				must(t, err)
				_, err = io.WriteString(sink, "content")
				must(t, err)
				free := fill(s)
				if err := sink.Close(); !errors.Is(err, syscall.ENOSPC) {
					t.Fatalf("Close: %v, want ENOSPC", err)
				}
				if err := sink.Cancel(); !errors.Is(err, syscall.ENOSPC) {
					t.Errorf("Cancel after Close: %v, want ENOSPC", err)
				}
				free()
				s.requireSnapshots(8, 4)
			}
			s.createSnapshot(20)
			must(t, s.Close())
			s.open()
			s.requireSnapshots(20, 8)
			if files, _ := os.ReadDir(filepath.Join(s.dataDir, "quarantine")); len(files) > 0 {
				t.Errorf("the quarantine has %v, want nothing", files)
			}
		})
	}
}

func TestSnapshotNeedsFreeSpace(t *testing.T) {
	s := newSmallStore(t)
	sink, err := s.beginSnapshot(4)
	must(t, err)
	_, err = sink.Write(make([]byte, 80<<10))
	must(t, errors.Join(err, sink.Close()))
	filler := filepath.Join(s.disk, "filler")
	must(t, os.WriteFile(filler, make([]byte, 80<<10), 0o600)) // About 90 KiB are left.
	if _, err := s.beginSnapshot(8); !errors.Is(err, fault.ErrDiskFull) {
		t.Errorf("got error %v, want ErrDiskFull", err)
	}
	must(t, os.Remove(filler))
	s.createSnapshot(8)
	s.requireSnapshots(8, 4)
}

func TestSnapshotLeavesTheFloorToTheLog(t *testing.T) {
	s := newSmallStore(t)
	must(t, unix.Mount("none", s.disk, "", unix.MS_REMOUNT, "size=2m"))
	must(t, s.Close())
	s.usage = func() diskspace.Usage { return diskspace.Usage{} } // The floor is 1 MiB.
	s.open()
	s.createSnapshot(4)
	sink, err := s.beginSnapshot(8)
	must(t, err)
	_, err = sink.Write(make([]byte, 700<<10))
	must(t, err)
	if _, err := sink.Write(make([]byte, 700<<10)); !errors.Is(err, fault.ErrDiskFull) {
		t.Errorf("write: %v, want ErrDiskFull", err)
	}
	if err := sink.Close(); !errors.Is(err, fault.ErrDiskFull) {
		t.Errorf("close: %v, want ErrDiskFull", err)
	}
	s.requireSnapshots(4)
}

func TestSnapshotThatFillsTheDiskIsRemoved(t *testing.T) {
	for name, end := range map[string]func(raft.SnapshotSink) error{
		"cancel": raft.SnapshotSink.Cancel, "close": raft.SnapshotSink.Close,
	} {
		t.Run(name, func(t *testing.T) {
			s := newSmallStore(t)
			s.createSnapshot(4)
			sink, err := s.beginSnapshot(8)
			must(t, err)
			if _, err := sink.Write(make([]byte, 1<<20)); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("write: %v, want ENOSPC", err)
			}
			if err := end(sink); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("%s: %v, want ENOSPC", name, err)
			}
			s.requireSnapshots(4)
		})
	}
}
