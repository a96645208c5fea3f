package api

import (
	"context"
	"encoding/json"
	"net/http"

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
	Event EventType       `json:"event"`
	ID    *uint64         `json:"id,omitempty"` // position after this event; nil if more events of the same position follow
	Data  json.RawMessage `json:"data"`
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
}

// AckRequest is the body of POST /v1/watch/{id}/ack: the client has applied all events up to Index. Index is a
// pointer because it is required.
type AckRequest struct {
	Index *uint64 `json:"index"`
}

// Acknowledge tells a node, given by its base URL, that the client has applied all events of a watch up to an index.
func Acknowledge(ctx context.Context, c *Client, node, watch string, index uint64) error {
	body := AckRequest{Index: &index}
	return c.callWatchNode(ctx, node, request{method: http.MethodPost, path: PathWatchAck(watch), body: body})
}

// EndWatch tells a node, given by its base URL, that the client no longer uses the data of a watch.
func EndWatch(ctx context.Context, c *Client, node, watch string) error {
	return c.callWatchNode(ctx, node, request{method: http.MethodDelete, path: PathWatchID(watch)})
}

func (c *Client) callWatchNode(ctx context.Context, node string, call request) error {
	u, err := ParseAddress(node)
	if err != nil {
		return err
	}
	call.idempotent, call.aboutWatch, call.timeout = true, true, localTimeout
	_, err = send[struct{}](ctx, c, u, call)
	return err
}
