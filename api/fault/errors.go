// Package fault defines the errors returned when a cluster cannot serve a request. The server and
// its clients share these values. Package api maps them to and from HTTP responses, so [errors.Is]
// also works on the client side.
//
// Errors for invalid requests are defined in package registry.
package fault

import (
	"errors"
	"fmt"
)

// The errors. They are always wrapped with details.
var (
	ErrNotReady   = errors.New("not ready") // The node is starting or stopping.
	ErrNoLeader   = errors.New("no leader")
	ErrTooStale   = errors.New("too stale") // The state is older than the client allows.
	ErrOverloaded = errors.New("overloaded")
	ErrTimeout    = errors.New("timed out")

	// ErrIndexNotReached means that the node did not reach the index that the client asked for in
	// time.
	ErrIndexNotReached = errors.New("node has not caught up to the requested index")

	ErrConflict     = errors.New("conflict")
	ErrNodeNotFound = errors.New("node not found")
	ErrDiskFull     = errors.New("disk full")

	// ErrNodeTooOld means that a write needs a command version which a node of the cluster does not
	// support.
	ErrNodeTooOld = errors.New("node version is too old")

	// ErrOutcomeUnknown matches the errors that were marked with [Unknown].
	ErrOutcomeUnknown = errors.New("the write may or may not have been applied")

	// ErrNotLeader means that a node got a request for the leader and is not the leader. Nothing
	// was done. Clients never see this error, because the node that forwarded the request sends it
	// again to the next leader.
	ErrNotLeader = errors.New("this node is not the leader")
)

// Unknown marks the error of a write that may have been applied.
// After any other error the write was not applied, and it can be sent again.
func Unknown(err error) error { return fmt.Errorf("%w (%w)", err, ErrOutcomeUnknown) }

// IsUnknown reports whether err or an error that it wraps was marked with [Unknown].
func IsUnknown(err error) bool { return errors.Is(err, ErrOutcomeUnknown) }

// AtIndex marks the error with which the state machine rejected a write, with the index of the
// write's log entry.
func AtIndex(err error, index uint64) error { return &atIndex{error: err, index: index} }

// IndexOf returns the index from [AtIndex], or 0 if err has none.
func IndexOf(err error) uint64 {
	if a, ok := errors.AsType[*atIndex](err); ok {
		return a.index
	}
	return 0
}

type atIndex struct {
	error
	index uint64
}

func (a *atIndex) Unwrap() error { return a.error }

// Conflictf returns an [ErrConflict] with a message of its own.
// It takes the arguments of [fmt.Errorf].
func Conflictf(format string, args ...any) error { return conflict{fmt.Errorf(format, args...)} }

type conflict struct{ error }

func (conflict) Is(target error) bool { return target == ErrConflict }

func (c conflict) Unwrap() error { return c.error }
