package fsm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// An operator's restore goes through the log, so that indexes never go back. First, the chunks of the snapshot are
// staged beside the state of every node. Then one entry replaces the state, on all nodes at the same index.
const (
	// MaxSnapshotSize limits the snapshot of a restore to more than a million instances. Each node has it in memory,
	// together with the old and the new state.
	MaxSnapshotSize = store.MaxStagedBytes

	maxChunkSize = 256 << 10

	// stepTimeout limits one try to commit a step, and stepRetryTimeout all tries. That is enough for a few elections.
	stepTimeout       = 10 * time.Second
	stepRetryTimeout  = 30 * time.Second
	stepRetryInterval = 20 * time.Millisecond

	abortTimeout = 10 * time.Second

	// A restore that has staged no chunk for stalledAfter has given up, or its node has ended.
	stalledAfter       = stepRetryTimeout + stepTimeout
	stallCheckInterval = 5 * time.Second
)

// RestoreOptions are what a restore needs besides the snapshot.
type RestoreOptions struct {
	By     codec.Client // for the history
	Tokens TokenChoice
}

// Restore replaces the state of all nodes with a snapshot, at the same index. Call [Inspect] first: the nodes refuse a
// snapshot with another checksum than sum. Restore waits if there is no leader for a while.
//
// After an error nothing has changed, unless [fault.IsUnknown] returns true. [fault.ErrConflict] means that another
// restore has begun, or that the choice of tokens is not possible.
func Restore(ctx context.Context, propose Propose, o RestoreOptions, snapshot io.Reader, sum Checksum) (Result, error) {
	id := rand.Text()
	err := propose.chunks(ctx, id, snapshot)
	if err == nil {
		result, unknown, commitErr := propose.step(ctx, restoreStep{id: id, kind: stepCommit, data: sum[:], by: o.By, tokens: o.Tokens})
		if commitErr == nil {
			return result, nil
		}
		if err = commitErr; unknown {
			err = fault.Unknown(err)
		}
	}
	return propose.abort(ctx, id, err)
}

// chunks stages the snapshot.
func (propose Propose) chunks(ctx context.Context, id string, snapshot io.Reader) error {
	buffer := make([]byte, maxChunkSize)
	for number := uint64(0); ; number++ {
		n, readErr := io.ReadFull(snapshot, buffer)
		if n > 0 {
			_, _, err := propose.step(ctx, restoreStep{id: id, kind: stepChunk, number: number, data: buffer[:n]})
			if err != nil {
				return chunkError(ctx, number, err)
			}
		}
		switch {
		case errors.Is(readErr, io.EOF), errors.Is(readErr, io.ErrUnexpectedEOF):
			return nil
		case readErr != nil:
			return fmt.Errorf("read the snapshot: %w", readErr)
		}
	}
}

// step commits a step. It tries again after a temporary error and after an unknown outcome, because a retried step has
// no effect. If it returns an error, unknown reports whether any try may have been applied: a later try may have failed
// only because another restore had begun.
func (propose Propose) step(ctx context.Context, s restoreStep) (_ Result, unknown bool, _ error) {
	if err := s.Validate(); err != nil {
		return Result{}, false, err
	}
	giveUp := time.After(stepRetryTimeout)
	for {
		try, cancel := context.WithTimeout(ctx, stepTimeout)
		result, err := propose(try, s)
		cancel()
		if err == nil {
			return result, false, nil
		}
		unknown = unknown || fault.IsUnknown(err)
		if !isTemporary(err) {
			return Result{}, unknown, err
		}
		select {
		case <-time.After(stepRetryInterval):
		case <-giveUp:
			return Result{}, unknown, err
		case <-ctx.Done():
			return Result{}, unknown, err
		}
	}
}

func isTemporary(err error) bool {
	return fault.IsUnknown(err) || errors.Is(err, fault.ErrNoLeader) || errors.Is(err, fault.ErrTimeout) ||
		errors.Is(err, fault.ErrOverloaded)
}

// chunkError returns the error of a restore that could not stage a chunk. The outcome is never unknown, because a chunk
// does not change what readers see.
func chunkError(ctx context.Context, number uint64, err error) error {
	if !isTemporary(err) {
		return fmt.Errorf("chunk %d: %w", number, err)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: the restore was canceled at chunk %d; nothing was changed", context.Cause(ctx), number)
	}
	kind := fault.ErrTimeout
	for _, cause := range []error{fault.ErrNoLeader, fault.ErrOverloaded} {
		if errors.Is(err, cause) {
			kind = cause
		}
	}
	return fmt.Errorf("%w: chunk %d of the restore could not be committed within %s; nothing was changed",
		kind, number, stepRetryTimeout)
}

// abort discards the staged chunks of a failed restore. Its result also decides an unknown outcome of the commit:
// either the state was replaced, or it never will be. If the abort fails as well, the outcome stays unknown.
func (propose Propose) abort(ctx context.Context, id string, failure error) (Result, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	result, _, err := propose.step(ctx, restoreStep{id: id, kind: stepAbort})
	switch {
	case err == nil && result.Restored:
		return result, nil
	case err == nil && fault.IsUnknown(failure):
		failure = fmt.Errorf("%w: the restore could not be committed within %s; nothing was changed",
			fault.ErrTimeout, stepRetryTimeout)
	}
	return Result{}, failure
}

// AbortStalledRestores discards the chunks of restores that have stalled, until ctx ends. They would stay in the memory
// and the snapshots of all nodes until the next restore. Every node runs it, with a function that proposes only while
// that node is the leader.
func (m *Machine) AbortStalledRestores(ctx context.Context, proposeAsLeader Propose, log *slog.Logger) {
	var last store.RestoreStaging
	var since time.Time // when last was seen first
	for concurrent.Sleep(ctx, stallCheckInterval) {
		staging := m.current.Load().Restore()
		if staging.ID() == "" || staging.Hash() != last.Hash() {
			last, since = staging, time.Now()
			continue
		}
		if time.Since(since) < stalledAfter {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, abortTimeout)
		result, err := proposeAsLeader(limited, restoreStep{id: staging.ID(), kind: stepAbort})
		cancel()
		if err == nil && !result.Restored {
			log.Warn("the restore of a snapshot has stalled and was aborted; nothing was changed", "chunks", len(staging.Chunks()))
		}
	}
}

const kindRestoreStep = 'R'

// restoreStep is a command of a restore.
type restoreStep struct {
	id     string // of the restore
	kind   stepKind
	number uint64 // of a chunk, from 0
	data   []byte // of a chunk; for a commit, the SHA-256 of the whole snapshot
	by     codec.Client
	tokens TokenChoice
}

type stepKind uint64

const (
	stepChunk  stepKind = 1 // stages a chunk; chunk 0 begins a restore and aborts an unfinished one
	stepCommit stepKind = 2 // replaces the state
	stepAbort  stepKind = 3 // discards the chunks
	stepSettle stepKind = 4 // lets leases expire again; see [Machine.SettleRestores]
)

func (s *restoreStep) fields(c *codec.Coder) {
	codec.String(c, 1, "id", &s.id)
	codec.Number(c, 2, "kind", &s.kind)
	codec.Number(c, 3, "number", &s.number)
	codec.Bytes(c, 4, "data", &s.data)
	codec.Sender(c, 5, "by", &s.by)
	codec.Enum(c, 6, "tokens", &s.tokens, numTokenChoices)
}

func (restoreStep) Keys() []string { return nil }

// MinVersion returns the newest version, because a snapshot may contain all that this binary can store. But a restore
// from before an upgrade must be able to end during the upgrade.
func (s restoreStep) MinVersion() int {
	if s.kind == stepAbort || s.kind == stepSettle {
		return 1
	}
	return CommandVersion
}

// Idempotent returns false: a retried step has no effect, but it fails if another restore has begun. [Restore] retries
// steps itself, so that it knows when the outcome is unknown.
func (restoreStep) Idempotent() bool { return false }

func (s restoreStep) Validate() error {
	if !registry.ValidName(s.id) { // It is a part of the keys in the table.
		return fmt.Errorf("%w: the ID %q of a restore", registry.ErrInvalid, s.id)
	}
	if s.kind == stepChunk && (len(s.data) == 0 || len(s.data) > maxChunkSize) {
		return fmt.Errorf("%w: a chunk of a restore must have 1 to %d bytes", registry.ErrInvalid, maxChunkSize)
	}
	return s.by.Validate()
}

func (s restoreStep) Encode() []byte {
	return encodeCommand(kindRestoreStep, codec.Append(nil, s.fields))
}

// decodeRestoreStep returns a step whose data is a part of b.
func decodeRestoreStep(b []byte) (Command, error) {
	var s restoreStep
	err := codec.Decode(b, s.fields)
	if err == nil && (s.id == "" || s.kind < stepChunk || s.kind > stepSettle) {
		err = fmt.Errorf("%w: a step of restore %q has the kind %d", codec.ErrCorrupt, s.id, s.kind)
	}
	return s, err
}

// commitsRestore reports whether a command may replace the state.
func commitsRestore(command Command) bool {
	s, ok := command.(restoreStep)
	return ok && s.kind == stepCommit
}

func (s restoreStep) apply(t *txn) (_ Result, err error) {
	staging := t.state.Restore()
	switch last := staging.LastResult(); {
	case s.kind == stepChunk:
		staging, err = addChunk(staging, s)
	case s.kind == stepSettle:
		if s.id == last.ID { // A later restore gets its own time.
			staging = staging.Settle()
		}
	case s.id == last.ID: // The step was retried, because its result was lost.
		return Result{Index: last.Index, Restored: true}, nil
	case s.id != staging.ID():
		err = errRestoreEnded(s.id)
	case s.kind == stepAbort:
		staging = staging.Discard()
	default:
		if err = s.commit(t); err == nil {
			return Result{Restored: true}, nil
		}
		staging = staging.Discard()
	}
	store.Set(&t.state, staging)
	return Result{}, err
}

// addChunk stages a chunk. It ignores a chunk that is staged already, because the chunk may have been sent again. It
// validates the step, because a snapshot could not hold an invalid chunk. So stricter rules for a chunk need a new
// command version.
func addChunk(staging store.RestoreStaging, s restoreStep) (store.RestoreStaging, error) {
	if err := s.Validate(); err != nil {
		return staging, err
	}
	next := uint64(len(staging.Chunks()))
	switch {
	case s.id == staging.LastResult().ID:
		return staging, fmt.Errorf("%w: restore %s is finished", fault.ErrConflict, s.id)
	case s.id != staging.ID() && s.number > 0:
		return staging, errRestoreEnded(s.id)
	case s.id != staging.ID():
	case s.number < next && bytes.Equal(s.data, staging.Chunks()[s.number]):
		return staging, nil
	case s.number != next:
		return staging, fmt.Errorf("%w: got chunk %d instead of chunk %d", fault.ErrConflict, s.number, next)
	case !staging.HasRoom(s.data):
		return staging, fmt.Errorf("%w: a snapshot must not have more than %d bytes and %d chunks",
			registry.ErrInvalid, MaxSnapshotSize, store.MaxStagedChunks)
	}
	return staging.Add(s.id, bytes.Clone(s.data)), nil // Raft may reuse the memory of the entry.
}

func errRestoreEnded(id string) error {
	return fmt.Errorf("%w: restore %s is not in progress any more: it was aborted, or another restore has begun",
		fault.ErrConflict, id)
}

// commit replaces the state with the staged snapshot. After an error it has changed nothing.
func (s restoreStep) commit(t *txn) error {
	backup, err := readStaged(&t.state, t.entry, s.data)
	if err != nil {
		return err
	}
	tokens, err := s.tokens.choose(t.state.Tokens(), backup.Tokens())
	if err != nil {
		return err
	}
	before := t.state.Registry
	t.state, t.registry, t.replaced = t.state.Restored(backup), backup.Registry.Txn(), true
	store.Set(&t.state, tokens)
	store.Set(&t.state, t.state.Restore().Finish(store.RestoreResult{ID: s.id, Index: t.entry.index, Recent: true}))
	store.Set(&t.state, t.machine.history.RecordRestore(t.state.History(), t.origin(s.by), before, backup.Registry))
	return nil
}

// readStaged returns the state in the staged snapshot. All indexes in its registry are those of the entry.
//
// It validates the records like [Inspect], because another node can stage any bytes. So other rules for a stored record
// need a new command version.
func readStaged(state *store.State, e *logEntry, checksum []byte) (store.State, error) {
	sum := sha256.New()
	var readers []io.Reader
	for _, chunk := range state.Restore().Chunks() {
		sum.Write(chunk) // never returns an error
		readers = append(readers, bytes.NewReader(chunk))
	}
	if !bytes.Equal(sum.Sum(nil), checksum) {
		return store.State{}, fmt.Errorf(
			"%w: the staged snapshot has another checksum than the one that was sent; nothing was changed, try again", fault.ErrConflict)
	}
	txn := catalog.NewState().Txn()
	txn.FinishRestore(e.index)
	txn.SetTime(e.time())
	loader := state.Loader()
	loader.Registry.Visit = func(i *registry.Instance) {
		i.CreateIndex, i.ModifyIndex, i.Incarnation = e.index, e.index, e.index
		i.RegistrationID, i.Superseded = "", nil // The process in the snapshot must not supersede the one that runs now.
		if i.Lease != nil {
			i.LeaseIndex = e.index
		}
		for n := range i.Checks {
			c := &i.Checks[n]
			c.Preserved = false // The health checks decide it again.
			if c.LeaseIndex != 0 {
				c.LeaseIndex = e.index
			}
		}
		txn.Restore(i)
	}
	backup, _, err := readSnapshot(io.MultiReader(readers...), loader)
	if err != nil {
		return backup, fmt.Errorf("%w: can't read the staged snapshot: %w; nothing was changed", fault.ErrConflict, err)
	}
	// A maintenance that is retained for a registered instance would be stored twice after the deregistration.
	registered := func(m *catalog.RetainedMaintenance) bool { return txn.Instance(m.Service, m.ID) != nil }
	txn.RestoreRetained(slices.DeleteFunc(slices.Clone(backup.Registry.Retained()), registered))
	for p := range backup.Registry.Policies() {
		p.ModifyIndex = e.index
		if err := txn.SetPolicy(e.index, p.Service, p); err != nil {
			return backup, err
		}
	}
	for m := range backup.Registry.HostMaintenances() {
		restored := *m
		restored.CreateIndex = e.index
		restored.ModifyIndex = e.index
		if err := txn.RestoreHostMaintenance(restored); err != nil {
			return backup, err
		}
	}
	err = keepEnforcedRules(state.Registry, txn, e.index)
	backup.Registry = txn.Commit()
	return backup, err
}

// keepEnforcedRules copies the access rules that are enforced into a restored state. Like a revoked token, a refused
// caller must not return with an old snapshot.
func keepEnforcedRules(present *catalog.State, restored *catalog.Txn, index uint64) error {
	for p := range present.Policies() {
		if !p.Access.Enforced() {
			continue
		}
		next := cmp.Or(restored.Policy(p.Service), &registry.Policy{Service: p.Service, ModifyIndex: index}).Clone()
		next.Access = p.Access
		if err := restored.SetPolicy(index, p.Service, next); err != nil {
			return err
		}
	}
	return nil
}
