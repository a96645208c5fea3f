package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// testMachine is a state machine that records the log entries.
type testMachine struct {
	mu      sync.Mutex
	state   machineState
	applied chan struct{} // closed when an entry is applied
	held    chan struct{} // gets a value when an entry waits for release
	release chan struct{} // entries wait until it is closed; nil if they need not wait

	noSnapshots atomic.Bool // Snapshot fails
}

type machineState struct {
	Applied uint64
	Entries []string
}

func newTestMachine() *testMachine {
	return &testMachine{applied: make(chan struct{}), held: make(chan struct{}, 1)}
}

// hold stops the state machine until release is called.
func (j *testMachine) hold() (release func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	released := make(chan struct{})
	j.release = released
	return sync.OnceFunc(func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.release = nil
		close(released)
	})
}

func (j *testMachine) wait() {
	j.mu.Lock()
	released := j.release
	j.mu.Unlock()
	if released != nil {
		select {
		case j.held <- struct{}{}:
		default:
		}
		<-released
	}
}

func (j *testMachine) ApplyBatch(entries []*raft.Log) []any {
	j.wait()
	j.mu.Lock()
	defer j.mu.Unlock()
	responses := make([]any, len(entries))
	for i, entry := range entries {
		if entry.Type != raft.LogCommand || entry.Index <= j.state.Applied {
			continue
		}
		j.state.Entries = append(j.state.Entries, strings.TrimRight(string(entry.Data), padding))
		j.state.Applied = entry.Index
		responses[i] = entry.Index
		if commands, ok := bytes.CutPrefix(entry.Data, []byte(commandPrefix)); ok {
			var results []any
			for c := range strings.SplitSeq(string(commands), "\n") {
				if strings.HasPrefix(c, refusedPrefix) {
					results = append(results, fault.AtIndex(registry.ErrPreconditionFailed, entry.Index))
				} else {
					results = append(results, "applied "+strings.TrimRight(c, padding))
				}
			}
			responses[i] = results
		}
	}
	close(j.applied)
	j.applied = make(chan struct{})
	return responses
}

// commandPrefix starts an entry that a batcher made. Other entries have their index as the response.
const commandPrefix = "commands:"

const (
	refusedPrefix = "refused" // starts a command that the state machine refuses
	newerPrefix   = "newer"   // starts a command of version 2
	padding       = "~"       // is dropped from the end of a command
)

func (j *testMachine) CheckCommand(data []byte) (keys []string, version int, err error) {
	if len(data) == 0 {
		return nil, 0, registry.ErrInvalid
	}
	if bytes.HasPrefix(data, []byte(newerPrefix)) {
		return []string{string(data)}, 2, nil
	}
	return []string{string(data)}, 1, nil
}

func (j *testMachine) EncodeEntry(_ int, _ string, commands [][]byte) []byte {
	return append([]byte(commandPrefix), bytes.Join(commands, []byte("\n"))...)
}

func (j *testMachine) EncodeResult(result any) []byte { return []byte(result.(string)) }

func (j *testMachine) DecodeResult(data []byte) (any, error) { return string(data), nil }

func (j *testMachine) Apply(entry *raft.Log) any { return j.ApplyBatch([]*raft.Log{entry})[0] }

func (j *testMachine) Applied() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state.Applied
}

func (j *testMachine) Entries() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.state.Entries)
}

func (j *testMachine) WaitForIndex(ctx context.Context, want uint64) error {
	for {
		j.mu.Lock()
		index, changed := j.state.Applied, j.applied
		j.mu.Unlock()
		if index >= want {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (j *testMachine) Snapshot() (raft.FSMSnapshot, error) {
	if j.noSnapshots.Load() {
		return nil, errors.New("no snapshots")
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	b, err := json.Marshal(j.state)
	return machineSnapshot(b), err
}

func (j *testMachine) Restore(from io.ReadCloser) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return json.NewDecoder(from).Decode(&j.state)
}

type machineSnapshot []byte

func (s machineSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

func (machineSnapshot) Release() {}
