package watch

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Event is one event of a watch stream.
type Event struct {
	Kind api.EventType
	Data []byte // JSON in one line; shared by many clients, so do not change it

	// Last means that the client has a complete state after this event.
	// ID is the index of this state.
	Last bool
	ID   uint64
}

// NewEvent returns an event without an ID. The body is a type of package api.
func NewEvent(kind api.EventType, body any) Event { return Event{Kind: kind, Data: encode(body)} }

func encode(body any) []byte {
	b, err := api.Encode(body)
	if err != nil {
		panic(fmt.Sprintf("watch: encode event: %v", err)) // Encoding strings and numbers can't fail.
	}
	return b
}

// bookmark returns an event without changes. The age tells how long the node has not confirmed its
// state with the leader.
func bookmark(body api.Bookmark, age time.Duration) Event {
	body.Age = new(registry.Duration(age.Truncate(time.Millisecond)))
	e := NewEvent(api.EventBookmark, body)
	e.Last = true
	e.ID = body.Index
	return e
}

// everyInstance is the key of a watch without a query.
var everyInstance = hashOf(registry.Query{Status: registry.StatusAny})

// shared returns an event whose data all clients with the same query share.
func (c *Cursor) shared(
	s *catalog.Service, kind api.EventType, from uint64, encode func() ([]byte, error),
) (Event, error) {
	if c.onlyEncoded {
		encode = func() ([]byte, error) { return nil, ErrNotCheap }
	}

	// Most watches begin with the same snapshot at different times, so the service keeps that
	// snapshot.
	isFullSnapshot := kind == api.EventSnapshot && c.key == everyInstance
	keep := isFullSnapshot && s.Len() > 0
	e, err := s.EncodedAs(catalog.EncodingKey{Kind: string(kind), From: from, Query: c.key, Keep: keep}, encode)
	if err != nil {
		return Event{}, err
	}
	if !c.onlyEncoded || len(e.Data) > smallEvent {
		err = c.Reserve(e)
	}
	return Event{Kind: kind, Data: e.Data}, err
}

// Discover returns the response to a discovery: the instances of a service that match a query, as
// one line of JSON. Clients with the same query share it. A filter stops when ctx ends.
func Discover(ctx context.Context, s *catalog.Service, query registry.Query) (*catalog.Encoding, error) {
	return s.EncodedAs(catalog.EncodingKey{Kind: "discover", Query: hashOf(query)}, func() ([]byte, error) {
		data, err := encodeInstances(ctx, s, query)
		return append(data, '\n'), err
	})
}

// encodeInstances returns the JSON of the selected instances, which is the same for discoveries and
// snapshot events.
func encodeInstances(ctx context.Context, s *catalog.Service, query registry.Query) ([]byte, error) {
	instances, err := s.Select(ctx, query)
	if err != nil {
		return nil, err
	}
	return encode(api.DiscoverResponse{
		Index:     s.Index(),
		Service:   s.Name(),
		Instances: instances,
		Preserved: preservationOf(s),
		Policy:    s.Policy(),
	}), nil
}

// preservationOf returns why instances of a service are preserved, or nil if none is.
func preservationOf(s *catalog.Service) *api.Preservation {
	if s.Preserved() == 0 {
		return nil
	}
	for i := range s.Instances() {
		for _, c := range i.Checks {
			if c.Preserved && i.Preserved() {
				return &api.Preservation{Reason: fmt.Sprintf("%d of %d instances are being kept in rotation "+
					"even though their checks are timing out, because a network problem is suspected "+
					"(for example, instance %s: %q)",
					s.Preserved(), s.Healthy(), i.ID, c.Output)}
			}
		}
	}
	return nil
}

// hashOf returns a hash that is equal for equivalent queries.
func hashOf(q registry.Query) [sha256.Size]byte {
	form := struct {
		Status   registry.Status
		Tags     []string
		Zone     string
		Metadata map[string]string
		Filter   string
	}{
		Status:   q.Status,
		Tags:     slices.Compact(slices.Sorted(slices.Values(q.Tags))),
		Zone:     q.Zone,
		Metadata: q.Metadata,
	}
	if q.Filter != nil {
		form.Filter = q.Filter.String()
	}
	text, _ := json.Marshal(form) // Encoding strings can't fail, and JSON sorts the keys of maps.
	return sha256.Sum256(text)
}
