package server

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/server/prerelease"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/diskstall"
	"github.com/musterhq/muster/store/history"
)

// checkpointName is the file name of the checkpoint in the data directory.
const checkpointName = "state.db"

// openDataDir locks the data directory for this process.
func openDataDir(c Config) (*datadir.Dir, error) {
	dir, err := datadir.Open(c.DataDir)
	if err != nil {
		return nil, err
	}
	mode, exposed, err := dir.Exposed()
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if exposed {
		c.Logger.Warn("data directory is accessible to other users",
			"path", c.DataDir, "mode", mode, "hint", "restrict access with chmod 700")
	}
	return dir, nil
}

// openCheckpoint opens and loads the checkpoint. It replaces a corrupted one with an empty one,
// because Raft's snapshot and log have the same data. It does the same with one from before version
// 0.1, after its data has become a Raft snapshot.
func (s *Server) openCheckpoint() (*checkpoint.File, store.State, error) {
	c := s.config
	path := filepath.Join(c.DataDir, checkpointName)
	file, state, err := loadCheckpoint(path, s.stalls)
	if !errors.Is(err, checkpoint.ErrCorrupt) {
		return file, state, err
	}
	isPrerelease := errors.Is(err, history.ErrPrerelease)
	if isPrerelease {
		if err := prerelease.ConvertDataDir(c.DataDir, path, c.Logger); err != nil {
			return nil, store.State{}, fmt.Errorf("convert %s from a version before 0.1: %w", c.DataDir, err)
		}
		s.dataDir.ClearAbandoned() // The old version left its lock file as a crash does.
	}

	moved, moveErr := datadir.Quarantine(c.DataDir, path)
	switch {
	case moveErr != nil:
		return nil, store.State{}, errors.Join(err, moveErr)
	case isPrerelease:
		c.Logger.Info("converted data from a version before 0.1", "old_checkpoint", moved)
	default:
		c.Logger.Warn("quarantined corrupted checkpoint", "error", err, "moved_to", moved)
	}
	return loadCheckpoint(path, s.stalls)
}

func loadCheckpoint(path string, stalls *diskstall.Monitor) (*checkpoint.File, store.State, error) {
	endWatch := stalls.Begin(path, 0)
	file, err := checkpoint.Open(path)
	endWatch()
	if err != nil {
		return nil, store.State{}, err
	}
	file.Stalls = stalls
	state, err := file.Load()
	if err != nil {
		return nil, store.State{}, errors.Join(err, file.Close())
	}
	return file, state, nil
}

// checkClusterID returns an error if the checkpoint belongs to another cluster than the node.
func (s *Server) checkClusterID(checkpoint string) error {
	own := s.member.ClusterID()
	switch {
	case own == "": // The node has not joined a cluster yet.
	case checkpoint != "" && checkpoint != own:
		return fmt.Errorf("the state in %s belongs to cluster %s, but this node is a member of cluster %s: "+
			"give each node its own %s", s.config.DataDir, checkpoint, own, s.config.nameOf("DataDir"))
	case s.checkpoint.Created():
		s.config.Logger.Warn("checkpoint is missing; rebuilding state from the Raft snapshot and log")
	}
	return nil
}
