// Package clustertest provides test fixtures for the cluster package and its subpackages: a state
// machine, an in-memory network that can be partitioned, and a recorder for log output.
package clustertest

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

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/diskclaim"
)

// Machine is a state machine that records the log entries.
type Machine struct {
	mu      sync.Mutex
	state   machineState
	applied chan struct{} // closed when an entry is applied
	Held    chan struct{} // gets a value when an entry waits for release
	release chan struct{} // entries wait until it is closed; nil if they need not wait

	NoSnapshots atomic.Bool // Snapshot fails
}

type machineState struct {
	Applied uint64
	Term    uint64
	Entries []string
}

// NewMachine returns an empty state machine.
func NewMachine() *Machine {
	return &Machine{applied: make(chan struct{}), Held: make(chan struct{}, 1)}
}

// Hold stops the state machine until release is called.
func (m *Machine) Hold() (release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	released := make(chan struct{})
	m.release = released
	return sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.release = nil
		close(released)
	})
}

func (m *Machine) wait() {
	m.mu.Lock()
	released := m.release
	m.mu.Unlock()
	if released != nil {
		select {
		case m.Held <- struct{}{}:
		default:
		}
		<-released
	}
}

// ApplyBatch implements [consensus.StateMachine].
func (m *Machine) ApplyBatch(entries []*raft.Log) []any {
	m.wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	responses := make([]any, len(entries))
	for i, entry := range entries {
		if entry.Type != raft.LogCommand || entry.Index <= m.state.Applied {
			continue
		}
		m.state.Entries = append(m.state.Entries, strings.TrimRight(string(entry.Data), Padding))
		m.state.Applied = entry.Index
		m.state.Term = entry.Term
		responses[i] = entry.Index
		if commands, ok := bytes.CutPrefix(entry.Data, []byte(CommandPrefix)); ok {
			var results []any
			for c := range strings.SplitSeq(string(commands), "\n") {
				if strings.HasPrefix(c, RefusedPrefix) {
					results = append(results, fault.AtIndex(registry.ErrPreconditionFailed, entry.Index))
				} else {
					results = append(results, "applied "+strings.TrimRight(c, Padding))
				}
			}
			responses[i] = results
		}
	}
	close(m.applied)
	m.applied = make(chan struct{})
	return responses
}

// CommandPrefix starts an entry that a batcher made. Other entries have their index as the response.
const CommandPrefix = "commands:"

// The parts of commands with a meaning.
const (
	RefusedPrefix = "refused" // starts a command that the state machine refuses
	NewerPrefix   = "newer"   // starts a command of version 2
	UrgentPrefix  = "urgent"  // starts a command that may use the reserve of a full disk
	Padding       = "~"       // is dropped from the end of a command
)

// CheckCommand implements [consensus.StateMachine].
func (m *Machine) CheckCommand(data []byte) (keys []string, version int, err error) {
	if len(data) == 0 {
		return nil, 0, registry.ErrInvalid
	}
	if bytes.HasPrefix(data, []byte(NewerPrefix)) {
		return []string{string(data)}, 2, nil
	}
	return []string{string(data)}, 1, nil
}

// ReserveClaim implements [consensus.StateMachine].
func (m *Machine) ReserveClaim(command []byte) diskclaim.Claim {
	if !bytes.HasPrefix(command, []byte(UrgentPrefix)) {
		return diskclaim.Claim{}
	}
	return diskclaim.Claim{Urgency: diskclaim.UrgentDecision, Added: uint64(len(command))}
}

// EncodeEntry implements [consensus.StateMachine].
func (m *Machine) EncodeEntry(_ int, _ string, commands [][]byte) []byte {
	return append([]byte(CommandPrefix), bytes.Join(commands, []byte("\n"))...)
}

// EncodeResult implements [consensus.StateMachine].
func (m *Machine) EncodeResult(result any) []byte { return []byte(result.(string)) }

// DecodeResult implements [consensus.StateMachine].
func (m *Machine) DecodeResult(data []byte) (any, error) { return string(data), nil }

// Apply implements [consensus.StateMachine].
func (m *Machine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

// Applied implements [consensus.StateMachine].
func (m *Machine) Applied() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Applied
}

// LastApplied implements [consensus.StateMachine].
func (m *Machine) LastApplied() (index, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Applied, m.state.Term
}

// Entries returns the applied entries.
func (m *Machine) Entries() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.state.Entries)
}

// WaitForIndex implements [consensus.StateMachine].
func (m *Machine) WaitForIndex(ctx context.Context, want uint64) error {
	for {
		m.mu.Lock()
		index, changed := m.state.Applied, m.applied
		m.mu.Unlock()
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

// Snapshot implements [consensus.StateMachine].
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.NoSnapshots.Load() {
		return nil, errors.New("no snapshots")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	b, err := json.Marshal(m.state)
	return machineSnapshot(b), err
}

// Restore implements [consensus.StateMachine].
func (m *Machine) Restore(from io.ReadCloser) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return json.NewDecoder(from).Decode(&m.state)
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
