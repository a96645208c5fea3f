package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// Backup returns the newest state that this node has applied.
func (n *Node) Backup() (fsm.Backup, error) { return n.machine.Backup() }

// Restore replaces the state of the cluster with a snapshot, as a client has requested. It reads and checks the whole
// snapshot before it changes anything. A node runs one restore at a time.
func (n *Node) Restore(ctx context.Context, by codec.Client, snapshot io.Reader) (fsm.Result, error) {
	if !n.restoring.TryLock() {
		return fsm.Result{}, fmt.Errorf("%w: this node is already restoring a snapshot", fault.ErrConflict)
	}
	defer n.restoring.Unlock()
	file, err := n.saveUpload(snapshot)
	if err != nil {
		return fsm.Result{}, err
	}
	defer func() { _ = file.Close() }()
	summary, err := inspect(file)
	if err != nil {
		return fsm.Result{}, err
	}
	log := n.config.Logger.With("instances", summary.Instances, "services", len(summary.Services), "bytes", summary.Bytes)
	log.Info("restoring a snapshot", "by", by.Address, "snapshot_index", summary.Index, "snapshot_cluster", summary.ClusterID)
	restored, err := n.writer.Restore(ctx, by, file, summary.SHA256)
	if err != nil {
		log.Warn("the snapshot was not restored", "error", err)
		return fsm.Result{}, err
	}
	log.Info("the snapshot was restored", "index", restored.Index)
	return restored, nil
}

// saveUpload copies an upload to a file, because it may be slow or invalid. The file has no name, so that it disappears when
// it is closed or the process ends.
func (n *Node) saveUpload(upload io.Reader) (*os.File, error) {
	file, err := os.CreateTemp(n.config.DataDir, "restore-*.tmp")
	if err != nil {
		return nil, fmt.Errorf("create a file for the snapshot: %w", err)
	}
	err = os.Remove(file.Name())
	if err == nil {
		_, err = io.Copy(&reservingWriter{file, n.disk.Err}, upload)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return file, nil
}

// reservingWriter fails before it uses the disk reserve.
type reservingWriter struct {
	to       io.Writer
	diskFull func() error
}

func (w *reservingWriter) Write(b []byte) (int, error) {
	if err := w.diskFull(); err != nil {
		return 0, err
	}
	n, err := w.to.Write(b)
	if errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w: %w", fault.ErrDiskFull, err)
	}
	return n, err
}

// inspect checks the snapshot in a file and seeks back to the start.
func inspect(file *os.File) (fsm.Summary, error) {
	summary, err := fsm.Inspect(file)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
		return summary, err
	}
	if _, readFailed := errors.AsType[*fs.PathError](err); readFailed {
		return summary, err
	}
	reason := fmt.Sprintf("is not a complete snapshot: %v; nothing was changed", err)
	return summary, &registry.InvalidError{Field: "body", Reason: reason}
}
