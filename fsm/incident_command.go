package fsm

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

const kindRecordIncidents = 'I'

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
		return &registry.InvalidError{Field: "incidents", Reason: fmt.Sprintf("must be at most %d", MaxIncidents)}
	}
	if slices.ContainsFunc(r.Incidents, isInvalidIncident) {
		reason := fmt.Sprintf("must each have a valid service and at most %d bytes", maxIncidentBytes)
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
		t.incidents = append(t.incidents, incident.Service)
	}
	store.Set(&t.state, h)
	return Result{}, nil
}
