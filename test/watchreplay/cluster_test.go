package watchreplay

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/checkpoint"
)

func newMachine(state store.State) *fsm.Machine {
	return fsm.NewMachine(state, func() string { return "cluster" })
}

func newEmptyMachine() *fsm.Machine { return newMachine(store.NewState()) }

// commitLog is the log of a cluster. It commits each entry immediately, and knows the state after each entry.
type commitLog struct {
	entries []*raft.Log
	machine *fsm.Machine              // has applied all entries
	states  map[uint64]*catalog.State // by index
	gap     uint64                    // indexes to skip before the next entry, as if Raft had used them itself
}

func newCommitLog() *commitLog {
	return &commitLog{machine: newEmptyMachine(), states: map[uint64]*catalog.State{0: catalog.NewState()}}
}

func (l *commitLog) state() *catalog.State { return l.machine.Catalog().State() }

// propose commits a command in an entry of its own.
func (l *commitLog) propose(_ context.Context, op fsm.Command) (fsm.Result, error) {
	index := 1 + l.gap
	if len(l.entries) > 0 {
		index += l.entries[len(l.entries)-1].Index
	}
	entry := &raft.Log{
		Index: index, Term: 1, Type: raft.LogCommand,
		Data: l.machine.EncodeEntry(fsm.CommandVersion, "leader", [][]byte{op.Encode()}),
	}
	l.entries = append(l.entries, entry)
	result := l.machine.Apply(entry).([]any)[0]
	l.states[index] = l.state()
	err, _ := result.(error)
	applied, _ := result.(fsm.Result)
	return applied, err
}

// write commits operations as one entry, which the state machine may reject.
func (l *commitLog) write(operations ...operation.Operation) {
	_, _ = l.propose(context.Background(), fsm.Write{Operations: operations})
}

// backup returns a backup of the current state.
func (l *commitLog) backup(t *rapid.T) []byte {
	b, err := l.machine.Backup()
	if err != nil {
		t.Fatalf("backup: %v", err)
	}
	var buffer bytes.Buffer
	if _, err := b.WriteTo(&buffer); err != nil {
		t.Fatalf("backup: %v", err)
	}
	return buffer.Bytes()
}

// restore restores a backup.
func (l *commitLog) restore(t *rapid.T, backup []byte) {
	if _, err := fsm.Restore(context.Background(), l.propose, fsm.RestoreOptions{}, bytes.NewReader(backup),
		sha256.Sum256(backup)); err != nil {
		t.Fatalf("restore: %v", err)
	}
}

// node applies the log with a delay.
type node struct {
	log        *commitLog
	machine    *fsm.Machine
	applied    int    // number of entries
	checkpoint string // file name
	saved      int    // entries in the checkpoint
}

func newNode(l *commitLog, dir, name string) *node {
	return &node{log: l, checkpoint: filepath.Join(dir, name), machine: newEmptyMachine()}
}

func (n *node) state() *catalog.State { return n.machine.Catalog().State() }

// apply applies the next entries in one batch.
func (n *node) apply(entries int) {
	end := min(n.applied+entries, len(n.log.entries))
	n.machine.ApplyBatch(n.log.entries[n.applied:end])
	n.applied = end
}

func (n *node) withCheckpoint(t *rapid.T, f func(*checkpoint.File) error) {
	c, err := checkpoint.Open(n.checkpoint)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f(c), c.Close()); err != nil {
		t.Fatal(err)
	}
}

func (n *node) saveCheckpoint(t *rapid.T) {
	n.withCheckpoint(t, func(c *checkpoint.File) error {
		if _, err := c.Load(); err != nil {
			return err
		}
		return c.Save(n.machine.State())
	})
	n.saved = n.applied
}

// restart starts the node again with its checkpoint. Raft replays some entries that the checkpoint contains already.
func (n *node) restart(t *rapid.T, repeated int) {
	n.withCheckpoint(t, func(c *checkpoint.File) error {
		state, err := c.Load()
		n.machine = newMachine(state)
		return err
	})
	n.applied = max(0, n.saved-repeated)
}

// installSnapshot installs a Raft snapshot of a node that is ahead.
func (n *node) installSnapshot(t *rapid.T, from *node) {
	s, err := from.machine.Snapshot()
	if err != nil {
		return // The node is still replaying entries that its checkpoint contains.
	}
	var sink snapshotSink
	if err := s.Persist(&sink); err != nil {
		t.Fatalf("write a snapshot: %v", err)
	}
	if err := n.machine.Restore(io.NopCloser(&sink)); err != nil {
		t.Fatalf("restore a snapshot: %v", err)
	}
	n.applied = from.applied
}

// replace starts the node without its files, as after a corruption. It then installs a snapshot.
func (n *node) replace(t *rapid.T, from *node) {
	if err := os.Remove(n.checkpoint); err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	n.machine, n.applied, n.saved = newEmptyMachine(), 0, 0
	n.installSnapshot(t, from)
}

// snapshotSink is a [raft.SnapshotSink] in memory.
type snapshotSink struct{ bytes.Buffer }

func (*snapshotSink) ID() string    { return "snapshot" }
func (*snapshotSink) Cancel() error { return nil }
func (*snapshotSink) Close() error  { return nil }
