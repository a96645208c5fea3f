package api

import (
	"encoding/json"

	"github.com/musterhq/muster/registry"
)

// EventType is the type of a watch event.
type EventType string

// The event types, with the types of their data.
const (
	EventHello    EventType = "hello"    // [Hello]; first event of an acknowledging watch
	EventReset    EventType = "reset"    // [Bookmark]; discard everything, snapshots of all services follow
	EventSnapshot EventType = "snapshot" // [DiscoverResponse]; all instances of a service
	EventDelta    EventType = "delta"    // [Delta]; changes of a service
	EventBookmark EventType = "bookmark" // [Bookmark]; no changes up to this index

	EventTransitions EventType = "transitions" // [TransitionList]; only with [ParamTransitions]
)

// Event is one line of a watch in the format [TypeNDJSON].
type Event struct {
	Event EventType `json:"event"`

	// ID is the position after this event. It is nil if more events with the same position follow.
	ID *uint64 `json:"id,omitempty"`

	Data json.RawMessage `json:"data"`
}

// Hello tells the client the id under which it acknowledges events.
type Hello struct {
	Watch string `json:"watch"`
}

// Delta holds the changes of a service since the last event.
type Delta struct {
	Index    uint64               `json:"index"` // of the service's last change
	Service  string               `json:"service"`
	Upserted []*registry.Instance `json:"upserted"` // ordered by id
	Removed  []string             `json:"removed"`  // ids of instances that were removed or no longer match the filter

	Preserved *Preservation `json:"preserved,omitempty"`
}

// Bookmark reports the progress of a watch.
type Bookmark struct {
	Index uint64             `json:"index"`         // of the whole state
	Age   *registry.Duration `json:"age,omitempty"` // of the node's state; see [HeaderAge]
	Ack   bool               `json:"ack,omitempty"` // a drain waits until the client acknowledges this event

	// Checksum is the sum of [InstanceChecksum] and [PolicyChecksum] for all watched services, modulo
	// 2^32. Only the first bookmark of a watch with [ParamChecksum] has it.
	Checksum *uint32 `json:"checksum,omitempty"`
}

// AckRequest is the body of POST /v1/watch/{id}/ack: the client has applied all events up to Index.
// Index is a pointer because it is required.
type AckRequest struct {
	Index *uint64 `json:"index"`
}
