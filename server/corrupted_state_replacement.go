package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/datadir"
)

const (
	// corruptedName is the mark that a node with a corrupted state leaves in its data directory.
	// The next start replaces the node's files and renames the mark to replacedName.
	corruptedName = "state-corrupted.json"
	replacedName  = "state-replaced.json"

	// corruptionLimit is the time after a corruption in which a second one prevents the start. Two
	// corruptions so close together mean that the memory or the disk of the machine is probably
	// broken.
	corruptionLimit = time.Hour

	// transferTimeout limits how long a leader with a corrupted state waits for its successor
	// before it stops.
	transferTimeout = 10 * time.Second
)

// ErrStateCorrupted is the error of [Server.Failed] if a majority of the voters has another state
// than the node. The next start replaces the node's files.
var ErrStateCorrupted = errors.New("state is corrupted")

// corruption is the content of the mark.
type corruption struct {
	Time        time.Time `json:"time"`
	Index       uint64    `json:"index"`
	StateHash   string    `json:"state_hash"`
	OtherHashes string    `json:"other_hashes"`

	// The node must join this cluster again. The mark has the addresses, because the node's
	// configuration might name no other node.
	ClusterID string   `json:"cluster_id"`
	Gossip    []string `json:"gossip"` // addresses of the other nodes
}

// checkState checks the state until ctx ends. If the state is corrupted, checkState stops the state
// machine, leaves a mark for the next start, transfers leadership, and returns the error with which
// the node must stop.
func (s *Server) checkState(ctx context.Context) error {
	check := s.stateChecker.run(ctx)
	if check == nil {
		return nil
	}

	s.machine.Stop(fmt.Errorf("%w: this node is shutting down because its state is corrupted; try another node",
		fault.ErrNotReady))
	s.config.Logger.Error("state hash differs from the majority of voters; shutting down",
		"index", check.index, "state_hash", check.own, "other_hashes", check.others(),
		"hint", "restart the node to replace its corrupted state with a copy from the cluster")

	err := s.markCorrupted(check)
	s.awaitTransfer(ctx)
	return errors.Join(fmt.Errorf("%w at index %d: local hash is %s, but other nodes report %s",
		ErrStateCorrupted, check.index, check.own, check.others()), err)
}

// awaitTransfer waits until this node does not lead any more. The cluster transfers leadership,
// because [Server.checkCanLead] returns an error.
func (s *Server) awaitTransfer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	for s.member.IsLeader() && ctx.Err() == nil {
		concurrent.Sleep(ctx, 20*time.Millisecond)
	}
}

// markCorrupted writes the mark. When it returns nil, the mark survives a power failure.
func (s *Server) markCorrupted(check *stateCheck) error {
	mark := corruption{
		Time:        time.Now().UTC(),
		Index:       check.index,
		StateHash:   check.own.String(),
		OtherHashes: check.others(),
		ClusterID:   s.member.ClusterID(),
	}
	for _, n := range s.member.Nodes() {
		if n.RaftID != s.member.RaftID() && n.Gossip != "" {
			mark.Gossip = append(mark.Gossip, n.Gossip)
		}
	}

	b, err := json.MarshalIndent(mark, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(s.config.DataDir, corruptedName)
	write := func() error { return durable.WriteFile(path, append(b, '\n'), 0o600) }
	if err := s.stalls.Watch(path, write); err != nil {
		return fmt.Errorf("write corruption marker: %w", err)
	}
	return nil
}

// replaceCorrupted sets the files of a node aside if its state was corrupted. The node then joins
// its cluster again with a new Raft ID, like a node that lost its disk. An interrupted replacement
// continues at the next start.
func (s *Server) replaceCorrupted() (rejoin membership.Rejoin, err error) {
	dir := s.config.DataDir
	last, err := readCorruption(dir, replacedName)
	if err != nil {
		return rejoin, err
	}
	mark, err := readCorruption(dir, corruptedName)
	if err != nil {
		return rejoin, err
	}

	if mark != nil {
		if last != nil && mark.Time.Sub(last.Time) < corruptionLimit {
			return rejoin, fmt.Errorf("state corruption was detected twice within an hour, at %s and %s: "+
				"test this machine's memory and disk, then remove %s and restart the node",
				last.Time.Format(time.RFC3339), mark.Time.Format(time.RFC3339), filepath.Join(dir, replacedName))
		}
		defer s.stalls.Begin(dir, 0)()
		if err := s.quarantineState(); err != nil {
			return rejoin, err
		}
		if err := os.Rename(filepath.Join(dir, corruptedName), filepath.Join(dir, replacedName)); err != nil {
			return rejoin, err
		}
		if err := durable.Sync(dir); err != nil {
			return rejoin, err
		}
		last = mark
	}

	if last != nil {
		s.lastCorruption = last.Time
		rejoin = membership.Rejoin{ClusterID: last.ClusterID, Gossip: last.Gossip}
	}
	return rejoin, nil
}

func (s *Server) quarantineState() error {
	for _, name := range []string{"node.json", "raft", checkpointName} {
		to, err := datadir.Quarantine(s.config.DataDir, filepath.Join(s.config.DataDir, name))
		switch {
		case errors.Is(err, os.ErrNotExist): // The replacement was interrupted before.
		case err != nil:
			return err
		default:
			s.config.Logger.Warn("node state is corrupted; moved file to quarantine",
				"file", name, "moved_to", to)
		}
	}
	return nil
}

// readCorruption reads a mark. It returns nil if there is none.
func readCorruption(dir, name string) (*corruption, error) {
	path := filepath.Join(dir, name)
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	mark := new(corruption)
	err = json.Unmarshal(b, mark)
	if err == nil && mark.ClusterID == "" {
		err = errors.New("missing cluster ID")
	}
	if err != nil {
		return nil, fmt.Errorf("%s is corrupted (%w): "+
			"empty the data directory and let the node rejoin its cluster", path, err)
	}
	return mark, nil
}
