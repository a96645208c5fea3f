package fsm

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// The commands in this file change only the history.
const (
	kindRecordIncidents   = 'I'
	kindRecordFailedStart = 'F'
	kindRecordNodeStart   = 'N'
)

const (
	// MaxIncidents is how many records a [RecordIncidents] may have.
	MaxIncidents = 100

	// maxIncidentBytes is enough for the longest names of a service, a version and five instances.
	maxIncidentBytes = 2 << 10
)

// RecordIncidents adds the beginnings and the ends of incidents to the history.
// Only the leader proposes it.
type RecordIncidents struct {
	Incidents []history.Incident
}

// Keys returns none, so the command has a log entry of its own.
func (RecordIncidents) Keys() []string { return nil }

// MinVersion implements [Command].
func (RecordIncidents) MinVersion() int { return 1 }

// Idempotent returns true, because the history ignores a record that it has already.
func (RecordIncidents) Idempotent() bool { return true }

// Validate implements [Command].
func (r RecordIncidents) Validate() error {
	if len(r.Incidents) > MaxIncidents {
		return &registry.InvalidError{Field: "incidents", Reason: fmt.Sprintf("exceeds the limit of %d", MaxIncidents)}
	}
	if slices.ContainsFunc(r.Incidents, isInvalidIncident) {
		reason := fmt.Sprintf("each incident must have a valid service name and be at most %d bytes", maxIncidentBytes)
		return &registry.InvalidError{Field: "incidents", Reason: reason}
	}
	return nil
}

func isInvalidIncident(i history.Incident) bool {
	return !registry.ValidName(i.Service) || len(codec.Append(nil, i.Fields)) > maxIncidentBytes
}

// Encode implements [Command].
func (r RecordIncidents) Encode() []byte {
	return encodeCommand(kindRecordIncidents, codec.Append(nil, r.fields))
}

func (r *RecordIncidents) fields(c *codec.Coder) {
	codec.List(c, 1, "incidents", &r.Incidents, func(i *history.Incident) { i.Fields(c) })
}

func decodeRecordIncidents(b []byte) (Command, error) {
	var r RecordIncidents
	err := codec.Decode(b, r.fields)
	return r, err
}

func (r RecordIncidents) apply(t *txn) (Result, error) {
	origin := t.origin(codec.Client{})
	h := t.state.History()
	for _, incident := range r.Incidents {
		h = t.machine.history.RecordIncident(h, origin, incident)
		t.onlyInHistory = append(t.onlyInHistory, incident.Service)
	}
	store.Set(&t.state, h)
	return Result{}, nil
}

// RecordFailedStart adds the exit of a process that was never registered to the history. It leaves
// an instance with the same ID alone, because that belongs to another process. Key and By have the
// same meaning as in a [Write].
type RecordFailedStart struct {
	Key   string
	By    codec.Client
	Start history.FailedStart
}

// Keys returns none, so the command has a log entry of its own.
func (RecordFailedStart) Keys() []string { return nil }

// MinVersion implements [Command].
func (RecordFailedStart) MinVersion() int { return 1 }

// Idempotent reports whether the command has an idempotency key.
func (r RecordFailedStart) Idempotent() bool { return r.Key != "" }

// Validate implements [Command].
func (r RecordFailedStart) Validate() error {
	s := r.Start
	if err := registry.ValidateNames(s.Service, s.ID); err != nil {
		return err
	}
	if err := registry.ValidateAddress(s.Address); err != nil {
		return err
	}
	if err := registry.ValidateVersion(s.Version); err != nil && s.Version != "" {
		return err
	}
	if err := s.Exit.Validate(); err != nil {
		return err
	}
	if err := validateKey(r.Key); err != nil {
		return err
	}
	return r.By.Validate()
}

// Encode implements [Command].
func (r RecordFailedStart) Encode() []byte {
	return encodeCommand(kindRecordFailedStart, codec.Append(nil, r.fields))
}

func (r *RecordFailedStart) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &r.By)
	codec.String(c, 2, "key", &r.Key)
	codec.String(c, 3, "service", &r.Start.Service)
	codec.String(c, 4, "id", &r.Start.ID)
	codec.String(c, 5, "version", &r.Start.Version)
	codec.String(c, 6, "address", &r.Start.Address)
	codec.Number(c, 7, "status", &r.Start.Exit.Status)
	codec.String(c, 8, "signal", &r.Start.Exit.Signal)
}

func decodeRecordFailedStart(b []byte) (Command, error) {
	var r RecordFailedStart
	err := codec.Decode(b, r.fields)
	return r, err
}

func (r RecordFailedStart) apply(t *txn) (Result, error) {
	return t.once(r.Key, RecordFailedStart{Start: r.Start}, func() error {
		current := t.registry.Instance(r.Start.Service, r.Start.ID)
		store.Set(&t.state, t.machine.history.RecordFailedStart(t.state.History(), t.origin(r.By), r.Start, current))
		t.onlyInHistory = append(t.onlyInHistory, r.Start.Service)
		return nil
	})
}

// RecordNodeStart adds the start of a node to the history. Each node proposes it once it can write.
type RecordNodeStart struct {
	Start history.NodeStart
}

// Keys returns none, so the command has a log entry of its own.
func (RecordNodeStart) Keys() []string { return nil }

// MinVersion implements [Command].
func (RecordNodeStart) MinVersion() int { return 1 }

// Idempotent returns true, because the history ignores a start that it has already.
func (RecordNodeStart) Idempotent() bool { return true }

// Validate implements [Command].
func (r RecordNodeStart) Validate() error {
	if len(r.Start.Node) > registry.MaxNameBytes || len(r.Start.Version) > registry.MaxNameBytes {
		reason := fmt.Sprintf("name and version must each be at most %d bytes long", registry.MaxNameBytes)
		return &registry.InvalidError{Field: "node", Reason: reason}
	}
	return nil
}

// Encode implements [Command].
func (r RecordNodeStart) Encode() []byte {
	return encodeCommand(kindRecordNodeStart, codec.Append(nil, r.Start.Fields))
}

func decodeRecordNodeStart(b []byte) (Command, error) {
	var r RecordNodeStart
	err := codec.Decode(b, r.Start.Fields)
	return r, err
}

func (r RecordNodeStart) apply(t *txn) (Result, error) {
	store.Set(&t.state, t.machine.history.RecordNodeStart(t.state.History(), t.origin(codec.Client{}), r.Start))
	t.onlyInHistory = append(t.onlyInHistory, "")
	return Result{}, nil
}
