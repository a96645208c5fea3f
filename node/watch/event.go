package watch

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Event is one event of a watch stream.
type Event struct {
	Kind api.EventType
	Data []byte // JSON in one line; shared by many clients, so do not change it

	// Last means that the client has a complete state after this event. ID is the index of this state.
	Last bool
	ID   uint64
}

// NewEvent returns an event without an ID. The body is a type of package api.
func NewEvent(kind api.EventType, body any) Event { return Event{Kind: kind, Data: encode(body)} }

func encode(body any) []byte {
	b, err := api.Encode(body)
	if err != nil {
		panic(fmt.Sprintf("watch: encode an event: %v", err)) // Strings and numbers can't fail.
	}
	return b
}

// bookmark returns an event without changes. The age tells how long the node has not confirmed its state with the leader.
func bookmark(index uint64, age time.Duration) Event {
	rounded := registry.Duration(age.Truncate(time.Millisecond))
	e := NewEvent(api.EventBookmark, api.Bookmark{Index: index, Age: &rounded})
	e.Last, e.ID = true, index
	return e
}

// snapshot returns all selected instances of a service or a tombstone.
func (c *Cursor) snapshot(s *catalog.Service) Event {
	key := catalog.EncodingKey{Kind: string(api.EventSnapshot), Query: c.key}
	return Event{Kind: api.EventSnapshot, Data: s.EncodedAs(key, func(s *catalog.Service) []byte {
		return encode(Discover(s, c.query))
	})}
}

// changes returns what changed in a service since the position: a delta, or a snapshot if the change log does not reach
// back that far. It returns false if no selected instance changed.
func (c *Cursor) changes(s *catalog.Service) (Event, bool) {
	if s.Index() <= c.position {
		return Event{}, false
	}
	from, known := s.IndexAt(c.position) // Clients with different positions can share a delta.
	if !known {
		return c.snapshot(s), true
	}
	key := catalog.EncodingKey{Kind: string(api.EventDelta), From: from, Query: c.key}
	data := s.EncodedAs(key, func(s *catalog.Service) []byte { return c.delta(s, from) })
	return Event{Kind: api.EventDelta, Data: data}, len(data) > 0
}

func (c *Cursor) delta(s *catalog.Service, from uint64) []byte {
	body := api.Delta{
		Index: s.Index(), Service: s.Name(), Preserved: preservationOf(s),
		Upserted: []*registry.Instance{}, Removed: []string{},
	}
	diffs, _ := s.DiffSince(from)
	for _, d := range diffs {
		switch {
		case d.New != nil && c.query.Match(d.New):
			body.Upserted = append(body.Upserted, d.New)
		case c.mayHave(d.Previous):
			body.Removed = append(body.Removed, d.ID)
		}
	}
	if len(body.Upserted)+len(body.Removed) == 0 {
		return nil
	}
	return encode(body)
}

// mayHave reports whether a client may have received an instance with these earlier versions. The change log does not contain
// versions in which only an output changed, so a filter on outputs may have selected any of them.
func (c *Cursor) mayHave(versions []*registry.Instance) bool {
	return c.query.Filter != nil && strings.Contains(c.query.Filter.String(), "output") ||
		slices.ContainsFunc(versions, c.query.Match)
}

// Discover returns the instances of a service that match a query. Reads and snapshot events have this form.
func Discover(s *catalog.Service, query registry.Query) api.DiscoverResponse {
	return api.DiscoverResponse{Index: s.Index(), Service: s.Name(), Instances: s.Select(query), Preserved: preservationOf(s)}
}

// preservationOf returns why instances of a service are preserved, or nil if none is.
func preservationOf(s *catalog.Service) *api.Preservation {
	if s.Preserved() == 0 {
		return nil
	}
	for i := range s.Instances() {
		for _, c := range i.Checks {
			if c.Preserved && i.Preserved() {
				return &api.Preservation{Reason: fmt.Sprintf("%d of %d instances in discovery are kept, such as %s: %s",
					s.Preserved(), s.Healthy(), i.ID, c.Output)}
			}
		}
	}
	return nil
}
