package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/datadir"
)

// checksumFile is the content of the checksum file.
type checksumFile struct {
	Format int    `json:"format"`
	RaftID string `json:"raft_id"`
	Meta   uint32 `json:"meta"` // CRC32C of meta.json
}

// snapshotCorruption is the reason why a snapshot can't be used.
type snapshotCorruption string

func (c snapshotCorruption) Error() string { return string(c) }

// check verifies a snapshot. It fails only if the node must not start.
func (s *snapshotStore) check(id string) error {
	path := filepath.Join(s.path, id)
	if strings.HasSuffix(id, tmpSuffix) {
		s.config.Logger.Info("removing incomplete snapshot", "path", path)
		if err := os.RemoveAll(path); err != nil {
			return fmt.Errorf("remove incomplete snapshot: %w", err)
		}
		return nil
	}
	err := s.verify(id)
	corruption, ok := errors.AsType[snapshotCorruption](err)
	if !ok {
		return err
	}
	quarantined, err := datadir.Quarantine(s.config.DataDir, path)
	if err != nil {
		return err
	}
	s.config.Logger.Warn("quarantined corrupted Raft snapshot, falling back to an older one",
		"snapshot", id, "reason", string(corruption), "moved_to", quarantined)
	return nil
}

// verify reads a whole snapshot. The error is a [snapshotCorruption] if the snapshot can't be used.
func (s *snapshotStore) verify(id string) error {
	if err := s.verifyMeta(id); err != nil {
		return err
	}
	_, content, err := s.files.Open(id)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("read Raft snapshots: %w", err)
	case err != nil:
		return snapshotCorruption("content: " + err.Error())
	}
	return content.Close()
}

// verifyMeta is like verify, but does not read the content.
func (s *snapshotStore) verifyMeta(id string) error {
	path := filepath.Join(s.path, id, checksumName)
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return snapshotCorruption("snapshot is incomplete")
	case err != nil:
		return fmt.Errorf("read Raft snapshots: %w", err)
	}
	var c checksumFile
	if err := codec.DecodeJSON(b, &c); err != nil {
		return snapshotCorruption("checksum file: " + err.Error())
	}
	switch {
	case c.Format > fileFormat:
		return refuseNewerFormat(path, c.Format)
	case c.RaftID != s.config.RaftID:
		return refuse(errWrongNode, "snapshot %s belongs to node %s, but this is node %s",
			id, c.RaftID, s.config.RaftID)
	}
	meta, err := os.ReadFile(filepath.Join(s.path, id, metaName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read Raft snapshots: %w", err)
	}
	if err != nil || codec.Checksum(meta) != c.Meta {
		return snapshotCorruption("checksum mismatch in meta.json")
	}
	return nil
}

// writeChecksum finishes a snapshot.
func (s *snapshotStore) writeChecksum(id string) error {
	dir := filepath.Join(s.path, id)
	meta, err := os.ReadFile(filepath.Join(dir, metaName))
	if err != nil {
		return err
	}
	b, err := codec.EncodeJSON(checksumFile{Format: fileFormat, RaftID: s.config.RaftID, Meta: codec.Checksum(meta)})
	if err != nil {
		return err
	}
	return s.watch(func() error { return durable.WriteFile(filepath.Join(dir, checksumName), b, 0o600) })
}

// NeedsSnapshot reports whether Raft has found the content of a snapshot corrupted, and no other
// snapshot has been written since. Without a new snapshot, a leader would try to send the corrupted
// one again and again, and the follower would not catch up (hashicorp/raft 522). NeedsSnapshot can
// be called while Raft runs.
func (s *Store) NeedsSnapshot() bool { return s.snapshots.corrupted.Load() }
