package raftlog

import (
	"errors"
	"io"
	"runtime"
	"sync"

	"github.com/hashicorp/raft"
)

// fatalError keeps the first error after which the storage must not be used.
// It is safe for concurrent use.
type fatalError struct {
	report func(error) // called once; must not block

	mu  sync.Mutex
	err error
}

// set reports err if it is the first error. It returns err.
func (f *fatalError) set(err error) error {
	if err == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = err
		f.report(err)
	}
	return err
}

// get returns the first error, or nil.
func (f *fatalError) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// failStopMachine ends the node if the state machine can't restore a snapshot. Otherwise Raft would
// try an older snapshot, or continue as if the newest one had been applied.
type failStopMachine struct {
	raft.BatchingFSM
	fatal *fatalError
}

func (m failStopMachine) Restore(content io.ReadCloser) error {
	return m.fatal.set(m.BatchingFSM.Restore(content))
}

// failStopStore is the log and the stable store as Raft sees them.
//
// hashicorp/raft panics if it can't read an entry or write its term. The process would then exit
// with pages of stack traces instead of one line that says what to do. failStopStore ends only the
// goroutine that called it. Raft does nothing more in this node's name, and the process exits
// because the error was reported to [Config.OnFailure].
type failStopStore struct {
	raft.LogStore
	raft.StableStore
}

func (s failStopStore) GetLog(index uint64, entry *raft.Log) error {
	err := s.LogStore.GetLog(index, entry)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		runtime.Goexit()
	}
	return err
}

func (s failStopStore) SetUint64(key []byte, value uint64) error {
	if err := s.StableStore.SetUint64(key, value); err != nil {
		runtime.Goexit()
	}
	return nil
}
