package server

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/history"
)

// Recovery turns a stopped node into a new cluster, after the old cluster has permanently lost its
// majority. The data directory is locked until [Recovery.Close]. It is not safe for concurrent use.
type Recovery struct {
	*membership.Recovery
	dir  string
	lock *datadir.Dir
}

// OpenRecovery opens the data directory of a stopped node.
func OpenRecovery(dir string, log *slog.Logger) (*Recovery, error) {
	if _, err := os.Stat(filepath.Join(dir, "node.json")); err != nil {
		return nil, err // datadir.Open would create a missing directory.
	}
	lock, err := datadir.Open(dir)
	if err != nil {
		return nil, err
	}
	recovery, err := membership.OpenRecovery(dir, log)
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return &Recovery{Recovery: recovery, dir: dir, lock: lock}, nil
}

// Recover makes the node the only voter of a new cluster, and returns the ID of that cluster.
// After a failure it can be retried.
func (r *Recovery) Recover() (clusterID string, err error) {
	path := filepath.Join(r.dir, checkpointName)
	applied, err := checkpointIndex(path)
	if err != nil {
		return "", err
	}
	clusterID, err = r.Recovery.Recover(applied, func(clusterID string) raft.FSM {
		return fsm.NewMachine(store.NewState(), func() string { return clusterID })
	})
	if err != nil {
		return "", err
	}

	// The checkpoint belongs to the old cluster, and so does a mark of a corrupted state. The next
	// start loads the state from the new snapshot.
	for _, path := range []string{path, filepath.Join(r.dir, corruptedName)} {
		if _, err := datadir.Quarantine(r.dir, path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return "", err
		}
	}
	return clusterID, nil
}

// checkpointIndex returns the index of a checkpoint, or 0 if it is missing or corrupted.
func checkpointIndex(path string) (uint64, error) {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	file, state, err := loadCheckpoint(path, nil)
	if errors.Is(err, history.ErrPrerelease) {
		return 0, history.ErrPrerelease
	}
	if errors.Is(err, checkpoint.ErrCorrupt) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return state.Index, file.Close()
}

// Close unlocks the data directory.
func (r *Recovery) Close() error { return errors.Join(r.Recovery.Close(), r.lock.Close()) }
