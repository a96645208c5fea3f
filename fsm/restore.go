package fsm

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store"
)

// An operator's restore goes through the log, so that indexes never go back. First, the chunks of the snapshot are staged
// beside the state of every node. Then one entry replaces the state, on all nodes at the same index.
const (
	// MaxSnapshotSize limits the snapshot of a restore to more than a million instances. Each node has it in memory, together
	// with the old and the new state.
	MaxSnapshotSize = store.MaxStagedBytes

	maxChunkSize = 256 << 10

	// stepTimeout limits one attempt to commit a step, and stepPatience all attempts. That is enough for a few elections.
	stepTimeout       = 10 * time.Second
	stepPatience      = 30 * time.Second
	stepRetryInterval = 20 * time.Millisecond

	abortTimeout = 10 * time.Second
)

// Restore replaces the state of all nodes with a snapshot, at the same index. The history names the client that requested it.
// Call [Inspect] first: the nodes refuse a snapshot with another checksum than sum. Restore waits if there is no leader for a
// while.
//
// After an error nothing has changed, unless [fault.IsUnknown] returns true. [fault.ErrConflict] means that another restore
// has begun.
func Restore(
	ctx context.Context, propose Propose, by codec.Client, snapshot io.Reader, sum Checksum,
) (Result, error) {
	id := rand.Text()
	err := propose.chunks(ctx, id, snapshot)
	if err == nil {
		result, unknown, commitErr := propose.step(ctx, restoreStep{id: id, kind: stepCommit, data: sum[:], by: by})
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

// step commits a step. It tries again after a temporary error and after an unknown outcome, because a repeated step has no
// effect. If it returns an error, unknown reports whether any attempt may have been applied: a later attempt may have failed
// only because another restore had begun.
func (propose Propose) step(ctx context.Context, s restoreStep) (_ Result, unknown bool, _ error) {
	patience := time.After(stepPatience)
	for {
		attempt, cancel := context.WithTimeout(ctx, stepTimeout)
		result, err := propose(attempt, s)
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
		case <-patience:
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

// chunkError returns the error of a restore that could not stage a chunk. The outcome is never unknown, because a chunk does
// not change what readers see.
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
		kind, number, stepPatience)
}

// abort discards the staged chunks of a failed restore. Its result also decides an unknown outcome of the commit: either the
// state was replaced, or it never will be. If the abort fails as well, the outcome stays unknown.
func (propose Propose) abort(ctx context.Context, id string, failure error) (Result, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	result, _, err := propose.step(ctx, restoreStep{id: id, kind: stepAbort})
	switch {
	case err == nil && result.Restored:
		return result, nil
	case err == nil && fault.IsUnknown(failure):
		failure = fmt.Errorf("%w: the restore could not be committed within %s; nothing was changed",
			fault.ErrTimeout, stepPatience)
	}
	return Result{}, failure
}
