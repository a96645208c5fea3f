package raftlog

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// extent says which entries the log has. It is zero if the log is empty.
type extent struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Term  uint64 `json:"term"` // of the last entry
}

func (e extent) String() string {
	if e.Last == 0 {
		return "no entries"
	}
	return fmt.Sprintf("entries %d to %d (term %d)", e.First, e.Last, e.Term)
}

func (s *Store) extent() (e extent, err error) {
	if e.First, err = s.log.FirstIndex(); err != nil {
		return e, err
	}
	if e.Last, err = s.log.LastIndex(); err != nil || e.Last == 0 {
		return e, err
	}
	var last raft.Log
	err = s.log.GetLog(e.Last, &last)
	e.Term = last.Term
	return e, err
}

// checkLog checks that the log belongs to this node, and that it has not changed since it was
// closed.
func (s *Store) checkLog() error {
	found, err := s.stable.load()
	if err != nil {
		return err
	}
	log, err := s.extent()
	if err != nil {
		return err
	}
	if s.config.New {
		if log != (extent{}) || len(s.stable.record.Values) > 0 {
			return refuseWithoutIdentity(s.config.DataDir)
		}
		return s.stable.update(func(r *stableRecord) { *r = stableRecord{Format: fileFormat, RaftID: s.config.RaftID} })
	}

	path := s.stable.path
	record := s.stable.record
	switch {
	case !found:
		return refuse(errCorrupt, "Raft log %s has no record of the current term and vote", path)
	case record.RaftID != s.config.RaftID:
		return refuse(errWrongNode, "Raft log %s belongs to node %s, but this is node %s",
			path, record.RaftID, s.config.RaftID)
	case record.Closed == nil:
		return nil // The process was killed, so the end of the log is unknown.
	case *record.Closed != log:
		return refuse(errCorrupt, "Raft log %s contained %s when it was closed, but now contains %s",
			path, record.Closed, log)
	}
	return s.stable.update(func(r *stableRecord) { r.Closed = nil })
}

// Recover prepares the storage for [Store.StartRaft]. The state machine has loaded a checkpoint
// that includes the log up to the index applied. Recover reports whether this checkpoint includes
// the newest snapshot.
//
// Only the checkpoint says what was applied. A node that was killed while it installed a snapshot
// has the snapshot on disk, but not in its state machine.
//
// Recover fails if log, snapshots and checkpoint do not fit together. It removes corrupted entries
// that the snapshot includes. But it fails if the last entry of the log is corrupted.
func (s *Store) Recover(applied uint64) (fromCheckpoint bool, err error) {
	snapshot, err := s.snapshots.newest()
	if err != nil {
		return false, err
	}
	s.snapshots.latest.Store(snapshot)
	log, err := s.extent()
	switch {
	case err != nil:
		return false, err
	case applied > max(log.Last, snapshot.Index):
		return false, refuse(errLogLost,
			"checkpoint at index %d is ahead of both the log (%s) and the newest snapshot (index %d)",
			applied, log, snapshot.Index)
	case log.First > snapshot.Index+1:
		return false, refuse(errSnapshotMissing,
			"the log contains %s, but the newest intact snapshot ends at index %d", log, snapshot.Index)
	}

	// To form a cluster, Raft writes the term 1 and then the first entry. If the second write has
	// failed, the term would keep Raft from trying again. There is no election in that term, so the
	// node may forget the term.
	term, _ := s.stable.GetUint64([]byte(currentTermKey))
	hasNoEntries := log.Last == 0 && snapshot.Index == 0
	if term == 1 && hasNoEntries {
		return true, s.stable.SetUint64([]byte(currentTermKey), 0)
	}
	return applied >= snapshot.Index, s.checkEntries(log, snapshot.Index)
}

// checkEntries verifies all entries of the log and counts their bytes. It deletes corrupted
// entries, and all entries before them, if the snapshot includes them. Otherwise this node would
// fail as soon as a follower needs them.
func (s *Store) checkEntries(log extent, snapshot uint64) error {
	var corrupted uint64
	s.log.sizes.remove(0, log.Last)
	for index := log.First; index <= log.Last && index > 0; index++ {
		var entry raft.Log
		err := s.log.read(index, &entry)
		switch {
		case err == nil:
			s.log.sizes.add(&entry)
		case index > snapshot:
			return s.fatal.set(refuse(errCorrupt, "entry %d of Raft log %s: %s", index, s.log.path, err))
		case !errors.Is(err, raft.ErrLogNotFound): // The log may have a gap that the snapshot covers.
			s.config.Logger.Warn(
				"found corrupted Raft log entry already covered by a snapshot; discarding it and all earlier entries",
				"index", index, "reason", err)
			corrupted = index
		}
	}
	if corrupted == 0 {
		return nil
	}
	return s.log.DeleteRange(log.First, corrupted)
}

// The reasons why a node can't use the files in its data directory.
// They are wrapped with details and with what to do.
var (
	// errLogLost means that the log is missing, or older than the state machine's checkpoint.
	errLogLost = errors.New("the Raft log was lost or replaced by an older copy")

	// errCorrupt means that a file differs from what was written.
	errCorrupt = errors.New("data is corrupted")

	// errSnapshotMissing means that the log begins after the end of the newest snapshot.
	errSnapshotMissing = errors.New("missing snapshot: no snapshot covers the entries before the start of the Raft log")

	// errWrongNode means that a file belongs to another node.
	errWrongNode = errors.New("data belongs to another node")

	// ErrNewerFormat means that a newer version of muster wrote a file.
	ErrNewerFormat = errors.New("newer file format")
)

// rejoinAdvice says what to do about files that this node cannot trust.
const rejoinAdvice = "this node may have forgotten votes that it cast or writes that it acknowledged, " +
	"so remove it from the cluster, wipe its data directory and let it rejoin"

// refuse returns an error for files that may lack votes or acknowledged writes of this node.
func refuse(reason error, format string, args ...any) error {
	return fmt.Errorf("%w: %s; %s", reason, fmt.Sprintf(format, args...), rejoinAdvice)
}

func refuseNewerFormat(path string, format int) error {
	return fmt.Errorf("%w: %s uses format %d, but this binary only supports format %d; "+
		"upgrade Muster to use this data directory", ErrNewerFormat, path, format, fileFormat)
}

func refuseWithoutIdentity(dataDir string) error {
	return fmt.Errorf("directory %s contains Raft files but no node.json, so Muster assumes that the %w. "+
		"Restore node.json if you have a copy. Otherwise, %s", dataDir, errWrongNode, rejoinAdvice)
}
