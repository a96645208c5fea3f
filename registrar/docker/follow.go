package docker

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
)

// eventDelay is how long events are collected.
// A start causes several, and some arrive before their change is visible.
const eventDelay = 100 * time.Millisecond

// follower is the state of [Engine.Follow].
//
// When dockerd shuts down, it stops serving requests first. Then it stops the containers, and reports
// that only on the streams that are already open. So a follower keeps its stream while requests fail,
// and acts on a stop even while it waits for a response.
type follower struct {
	engine  *Engine
	update  func([]registrar.Entry, error)
	events  chan events.Message
	failure error // of the last list
}

// Follow is a [registrar.Source]. The error is [ErrGaveUp].
func (e *Engine) Follow(ctx context.Context, update func([]registrar.Entry, error)) error {
	f := follower{engine: e, update: update, events: make(chan events.Message)}
	closeStream := func() {}
	defer func() { closeStream() }()
	needsStream := true
	for {
		hasEvents, failure := f.sendList(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if failure != nil {
			needsStream = true // The engine may return with another version of the API.
			if err := e.recordFailure(failure); err != nil {
				return err
			}
		} else {
			e.failingSince = time.Time{}
			e.hasWorked = true
		}
		if needsStream && failure == nil {
			// The version of the API is settled now, so two goroutines may use the library.
			api := e.api
			closeStream()
			closeStream = concurrent.Start(ctx, func(ctx context.Context) { api.followEvents(ctx, f.events) })
			needsStream = false
		}
		f.collectEvents(ctx, hasEvents)
	}
}

// sendList lists the containers and calls update, unless ctx ends. It reports whether events have
// arrived in the meantime, and returns an error if the engine fails.
func (f *follower) sendList(ctx context.Context) (hasEvents bool, _ error) {
	e := f.engine
	received, err := f.list(ctx)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	for _, event := range received {
		e.note(event)
	}

	failure := err
	if err == nil {
		failure = e.inspectionFailure()
	}
	f.failure = err
	if failure != nil && !e.hasWorked {
		// A first list would resume the heartbeats that the exit of the previous sync has ended.
		f.update(nil, failure)
	} else {
		f.send(e)
	}
	return len(received) > 0, failure
}

// list calls [Engine.List], and returns the events that arrive during the call. The call owns the
// engine, so a container that stops meanwhile is removed from a copy of the engine's state.
func (f *follower) list(ctx context.Context) (received []events.Message, _ error) {
	before := f.engine.clone()
	done := make(chan error)
	go func() {
		_, err := f.engine.List(ctx)
		done <- err
	}()
	for {
		select {
		case event := <-f.events:
			received = append(received, event)
			if before.note(event) {
				f.send(before)
			}
		case err := <-done:
			return received, err
		}
	}
}

// send calls update with the entries of an engine. They are stale while its lists fail.
func (f *follower) send(e *Engine) {
	if f.failure != nil {
		f.update(e.entries(), &registrar.StaleError{Err: f.failure})
	} else {
		f.update(e.entries(), nil)
	}
}

// collectEvents returns after minInterval, or shortly after the first event.
func (f *follower) collectEvents(ctx context.Context, hasEvents bool) {
	due := time.After(minInterval)
	if hasEvents {
		due = time.After(eventDelay)
	}
	for {
		select {
		case event := <-f.events:
			if f.engine.note(event) {
				f.send(f.engine)
			}
			if !hasEvents {
				hasEvents = true
				due = time.After(eventDelay)
			}
		case <-due:
			return
		case <-ctx.Done():
			return
		}
	}
}

// clone returns a copy of the engine with its own state of the containers.
func (e *Engine) clone() *Engine {
	clone := *e
	clone.containers = make(map[string]*container, len(e.containers))
	for id, c := range e.containers {
		clone.containers[id] = new(*c)
	}
	return &clone
}
