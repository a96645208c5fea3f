package fsm

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store"
)

const kindClusterEvents = 'E'

// recordEvents records what happened to the cluster. It has a log entry of its own.
type recordEvents struct {
	// After makes the command conditional: it has no effect unless exactly this many events were recorded before. So a leader
	// that does not know whether its last command was applied can't record the same event twice. Nil means no condition.
	After *uint64 `json:"after,omitempty"`

	Events []store.ClusterEvent `json:"events"`
}

// ClusterEvents returns the events of the cluster in the newest state.
func (m *Machine) ClusterEvents() store.ClusterEvents { return m.current.Load().Events() }

// EncodeEvents returns a command that records events of the cluster. Unless after is nil, the command has no effect if another
// number of events was recorded before. EncodeEvents returns an error if an event is invalid.
func (m *Machine) EncodeEvents(after *uint64, events ...store.ClusterEvent) ([]byte, error) {
	c := recordEvents{after, events}
	if err := c.Validate(); err != nil {
		return nil, err
	}
	return c.Encode(), nil
}

func (recordEvents) Keys() []string   { return nil }
func (recordEvents) MinVersion() int  { return 1 }
func (recordEvents) Idempotent() bool { return false }

func (c recordEvents) Encode() []byte {
	b, _ := json.Marshal(c) // Validate has encoded each event.
	return encodeCommand(kindClusterEvents, b)
}

func (c recordEvents) Validate() error {
	if len(c.Events) == 0 || len(c.Events) > store.MaxClusterEvents {
		return fmt.Errorf("a command with %d events of the cluster", len(c.Events))
	}
	var errs []error
	for _, event := range c.Events {
		errs = append(errs, event.Validate())
	}
	return errors.Join(errs...)
}

func decodeRecordEvents(b []byte) (Command, error) {
	var c recordEvents
	err := json.Unmarshal(b, &c)
	return c, err
}

func (c recordEvents) apply(t *txn) (Result, error) {
	if c.After != nil && *c.After != t.state.Events().Recorded() {
		return Result{}, fmt.Errorf("%w: other events were recorded", fault.ErrConflict)
	}
	t.addEvents(c.Events...)
	return Result{}, nil
}

func (t *txn) addEvents(events ...store.ClusterEvent) {
	for i := range events {
		events[i].Index, events[i].Term, events[i].Time = t.entry.index, t.entry.term, t.entry.time().UTC()
	}
	store.Set(&t.state, t.state.Events().Add(events...))
}
