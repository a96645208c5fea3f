package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// Backup returns the state as a snapshot, including every write that was acknowledged before the call.
func (n *Node) Backup(ctx context.Context, _ Caller) (fsm.Backup, error) {
	if err := n.waitForReadIndex(ctx); err != nil {
		return fsm.Backup{}, err
	}
	return n.machine.Backup()
}

// Restore replaces the state of the cluster with a snapshot, which may take long. It reads and checks the whole snapshot before it
// changes anything. A node runs one restore at a time, and returns [fault.ErrConflict] for others.
func (n *Node) Restore(ctx context.Context, caller Caller, upload io.Reader) (api.RestoreResponse, error) {
	if !n.restoring.TryLock() {
		return api.RestoreResponse{}, fmt.Errorf("%w: this node is already restoring a snapshot", fault.ErrConflict)
	}
	defer n.restoring.Unlock()
	snapshot, err := n.config.SaveUpload(upload)
	if err != nil {
		return api.RestoreResponse{}, err
	}
	defer func() { _ = snapshot.Close() }()
	summary, err := inspect(snapshot)
	if err != nil {
		return api.RestoreResponse{}, err
	}
	log := n.config.Logger.With("instances", summary.Instances, "services", len(summary.Services), "bytes", summary.Bytes)
	log.Info("restoring a snapshot", "by", caller.Address, "snapshot_index", summary.Index, "snapshot_cluster", summary.ClusterID)
	ctx, cancel := n.untilShutdown(ctx)
	defer cancel()
	restored, err := fsm.Restore(ctx, n.log.Propose, caller.client(), snapshot, summary.SHA256)
	if err != nil {
		log.Warn("the snapshot was not restored", "error", err)
		return api.RestoreResponse{}, err
	}
	log.Info("the snapshot was restored", "index", restored.Index)
	return api.RestoreResponse{Index: restored.Index, Instances: summary.Instances, Services: len(summary.Services)}, nil
}

// inspect checks a snapshot and seeks back to the start.
func inspect(snapshot io.ReadSeeker) (fsm.Summary, error) {
	summary, err := fsm.Inspect(snapshot)
	if err == nil {
		_, err = snapshot.Seek(0, io.SeekStart)
		return summary, err
	}
	if _, readFailed := errors.AsType[*fs.PathError](err); readFailed {
		return summary, err
	}
	reason := fmt.Sprintf("is not a complete snapshot: %v; nothing was changed", err)
	return summary, &registry.InvalidError{Field: "body", Reason: reason}
}
