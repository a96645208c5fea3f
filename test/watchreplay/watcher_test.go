package watchreplay

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// replica holds instances by service and ID. It has no empty services.
type replica map[string]map[string]instance

// instance is the compared part of an instance. Watchers do not receive changes of the output of checks.
type instance struct {
	ModifyIndex uint64
	Status      registry.Status
	Port        int
}

func (r replica) add(service string, instances []*registry.Instance) {
	for _, i := range instances {
		if r[service] == nil {
			r[service] = map[string]instance{}
		}
		r[service][i.ID] = instance{i.ModifyIndex, i.Status, i.Port}
	}
}

// selected returns what a watcher with a selection must have of a state.
func selected(state *catalog.State, s watch.Selection) replica {
	r := replica{}
	for service := range state.Services() {
		if s.All || slices.Contains(s.Services, service.Name()) {
			instances, _ := service.Select(context.Background(), s.Query) // fails only when the context ends
			r.add(service.Name(), instances)
		}
	}
	return r
}

// watcher is a client that applies the events of changing nodes.
//
// A buffered watcher applies events only at an ID. Any other watcher applies each event immediately. It must then not
// continue on a node that is behind an index it has seen, which clients ensure with min_index.
type watcher struct {
	selection watch.Selection
	buffered  bool
	log       *commitLog

	replica      replica
	position     uint64 // last ID
	hasPosition  bool
	otherHistory bool // the position belongs to another history

	buffer []watch.Event
	seen   uint64 // highest index of a service

	node   *node // nil if disconnected
	cursor *watch.Cursor
}

// connect continues on a node, unless the node is behind the watcher.
func (w *watcher) connect(n *node) {
	switch {
	case !w.hasPosition:
		w.node, w.cursor, w.replica, w.seen = n, watch.New(w.selection), replica{}, 0
	case w.otherHistory:
		w.node, w.cursor = n, watch.Resume(w.selection, w.position)
		w.cursor.Reset()
	case n.state().Index() >= max(w.position, w.seen):
		w.node, w.cursor = n, watch.Resume(w.selection, w.position)
	}
}

func (w *watcher) disconnect() { w.node, w.cursor, w.buffer = nil, nil, nil }

// switchHistory gives the watcher data and a position of another history.
func (w *watcher) switchHistory() {
	w.disconnect()
	w.replica = replica{"a": {"other": {}}, "other": {"other": {}}}
	w.position, w.hasPosition, w.otherHistory = 1<<40, true, true
}

// read reads all events that the node has. If limit is not negative, the connection breaks after this number of events.
func (w *watcher) read(t *rapid.T, limit int) {
	if w.node == nil {
		return
	}
	state := w.node.state()
	events, err := w.cursor.Advance(t.Context(), state, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		if limit == 0 {
			w.disconnect()
			return
		}
		limit--
		w.receive(t, e)
	}
	w.check(t, state.Index())
}

func (w *watcher) readBookmark(t *rapid.T) {
	w.read(t, -1)
	if w.node != nil {
		w.receive(t, w.cursor.Bookmark(w.node.state().Index(), 0, false))
	}
}

func (w *watcher) receive(t *rapid.T, e watch.Event) {
	w.buffer = append(w.buffer, e)
	if w.buffered && !e.Last {
		return
	}
	for _, e := range w.buffer {
		w.apply(t, e)
	}
	w.buffer = nil
}

func (w *watcher) apply(t *rapid.T, e watch.Event) {
	switch e.Kind {
	case api.EventReset:
		w.replica, w.hasPosition, w.otherHistory, w.seen = replica{}, false, false, 0
	case api.EventSnapshot:
		body := decode[api.DiscoverResponse](t, e)
		w.seen = max(w.seen, body.Index)
		delete(w.replica, body.Service)
		w.replica.add(body.Service, body.Instances)
	case api.EventDelta:
		body := decode[api.Delta](t, e)
		w.seen = max(w.seen, body.Index)
		for _, id := range body.Removed {
			delete(w.replica[body.Service], id)
		}
		w.replica.add(body.Service, body.Upserted)
		if len(w.replica[body.Service]) == 0 {
			delete(w.replica, body.Service)
		}
	case api.EventBookmark:
		if body := decode[api.Bookmark](t, e); body.Index != e.ID {
			t.Fatalf("the bookmark for index %d has the ID %d", body.Index, e.ID)
		}
	default:
		t.Fatalf("unknown event %q", e.Kind)
	}
	if !e.Last {
		return
	}
	if w.hasPosition && e.ID < w.position {
		t.Fatalf("the ID %d comes after %d", e.ID, w.position)
	}
	w.position, w.hasPosition = e.ID, true
	w.check(t, e.ID)
}

func decode[T any](t *rapid.T, e watch.Event) (body T) {
	if err := json.Unmarshal(e.Data, &body); err != nil {
		t.Fatalf("%s event %s: %v", e.Kind, e.Data, err)
	}
	return body
}

// check compares the watcher with the state of the log at an index.
func (w *watcher) check(t *rapid.T, index uint64) {
	state := w.log.states[index]
	if state == nil {
		t.Fatalf("the log has no state at index %d", index)
	}
	if diff := cmp.Diff(selected(state, w.selection), w.replica); diff != "" {
		t.Fatalf("a watcher of %+v has a wrong state at index %d (-want +got):\n%s", w.selection, index, diff)
	}
}
