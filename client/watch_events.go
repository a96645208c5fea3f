package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// event is a decoded [api.Event]. Its kind decides which fields are set.
type event struct {
	kind api.EventType
	api.Hello
	api.Delta
	Instances []*registry.Instance `json:"instances"` // of a snapshot
	Policy    json.RawMessage      `json:"policy"`    // of a snapshot
	Age       registry.Duration    `json:"age"`       // of a bookmark
	Ack       bool                 `json:"ack"`       // of a bookmark
	Checksum  *uint32              `json:"checksum"`  // of the first bookmark

	snapshot *serviceData // the content of a snapshot
}

func (s *stream) decodeEvent(raw api.Event) (e event, err error) {
	e.kind = raw.Event
	switch e.kind {
	case api.EventHello, api.EventBookmark, api.EventReset:
		err = json.Unmarshal(raw.Data, &e)
		return e, err
	case api.EventSnapshot, api.EventDelta:
	default:
		return e, nil // It may be from a newer node.
	}

	if err := json.Unmarshal(raw.Data, &e); err != nil {
		return e, err
	}
	if e.Service == "" {
		return e, errors.New("missing service name")
	}
	if slices.Contains(e.Instances, nil) || slices.Contains(e.Upserted, nil) {
		return e, errors.New("instance list contains null")
	}
	if e.kind == api.EventSnapshot {
		e.snapshot = newServiceData(e.Service, e.Index, e.Instances, s.policies.decode(e.Service, e.Policy))
	}
	return e, nil
}

// apply moves the cache to a position, with the events that the stream of a request has delivered
// for it. It changes nothing and returns false if their checksum shows that the cached data is from
// another history. The caller must hold c.mu.
func (c *cache) apply(request apiclient.WatchRequest, position apiclient.Position, events []event) bool {
	changed := c.changesOf(events, position)
	last := events[len(events)-1]
	hasChecksum := c.stream.opening && last.Checksum != nil
	if hasChecksum && !c.matchesChecksum(request, changed, *last.Checksum) {
		return false
	}

	for name, data := range changed {
		c.replaceData(c.services[name], data)
	}
	c.position = position
	verifiedAt := time.Now().Add(-time.Duration(last.Age))
	for _, s := range c.services {
		if s.state != streamed {
			continue
		}
		if !s.data.isKept() {
			s.verifiedAt = verifiedAt
		}
		if s.required != 0 || c.unavailable != nil {
			s.wakeWatchers()
		}
		if s.required <= position.Index {
			s.required = 0
		}
	}

	c.unavailable = nil
	c.outdated = nil
	c.endOpening()
	if last.Ack {
		c.stream.toAck = position.Index
		concurrent.Notify(c.ackReady)
	}
	concurrent.Notify(c.unsaved)
	return true
}

// changesOf returns the new data of the services that the events for a position change.
// The caller must hold c.mu.
func (c *cache) changesOf(events []event, position apiclient.Position) map[string]*serviceData {
	changed := map[string]*serviceData{}
	for _, e := range events {
		switch s := c.services[e.Service]; {
		case s == nil || !s.isOnStream():
		case e.kind == api.EventSnapshot:
			e.snapshot.cluster = position.Cluster
			changed[s.name] = s.data.afterSnapshot(e.snapshot, position.Index)
		case e.kind == api.EventDelta && s.state == streamed:
			changed[s.name] = s.data.inRegistry().update(e.Delta)
		}
	}
	return changed
}

// matchesChecksum reports whether the services of a request have a checksum after their first
// changes. The caller must hold c.mu.
func (c *cache) matchesChecksum(request apiclient.WatchRequest, changed map[string]*serviceData, want uint32) bool {
	if len(request.Services) == 0 {
		return true // Snapshots do not depend on cached data.
	}
	var sum uint32
	for _, name := range request.Names() {
		if data := cmp.Or(changed[name], c.services[name].data); data != nil {
			sum += data.inRegistry().checksum()
		}
	}
	return sum == want
}

// replaceData gives a service new data from the stream. The caller must hold c.mu, and has not moved
// the position yet.
func (c *cache) replaceData(s *cachedService, data *serviceData) {
	data.epoch = c.epoch
	if old := s.data; old != nil {
		old.validUntil = 0
		if s.state == streamed {
			old.validUntil = c.position.Index
		}
		isSameHistory := old.epoch == data.epoch && old.cluster == data.inRegistry().cluster
		if isSameHistory { // Nodes can name different indexes for a service that is gone.
			data.index = max(data.index, old.index)
		}
	}
	s.data = data
	s.state = streamed
	s.wakeWatchers()
}
