package node

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node/timeline"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

const (
	// bookmarkInterval is the longest time between two events of a watch.
	bookmarkInterval = 15 * time.Second

	// refreshesPerBookmark is how often a watch reads the state between two bookmarks even without
	// a notification.
	refreshesPerBookmark = 3

	// updateInterval and updateBurst limit how often a watch sends changes.
	// Changes in between are sent together.
	updateInterval = 20 * time.Millisecond
	updateBurst    = 10
)

// nextRefresh returns the delay until a watch reads the state without a notification. It is random,
// so that watches that began together drift apart, and ends when the node wakes up for heartbeats.
func nextRefresh() time.Duration {
	const longest = bookmarkInterval / refreshesPerBookmark
	return concurrent.Align(longest-time.Second+rand.N(time.Second), api.HeartbeatStep)
}

// Send delivers events to the caller of a watch, and may block until the caller reads them. Without
// events, it tells the caller that the watch is open.
type Send func(events ...watch.Event) error

// bookmarkKind says which bookmark follows the next changes.
type bookmarkKind int

const (
	noBookmark bookmarkKind = iota
	plainBookmark
	ackBookmark // asks for an acknowledgement, because a drain waits
)

// Run sends events until send fails, ctx ends, the caller's token is revoked or expires, or the
// node shuts down or misses writes. It returns the reason. The caller can then resume on any node.
//
// Before Run creates events, except for the first ones, it calls waitInQueue. That function waits
// in the queue of the connections. One change can wake thousands of watches, and Raft would miss
// its timeouts if it ran after all of them.
func (w *Watch) Run(ctx context.Context, send Send, waitInQueue func()) error {
	ctx, cancel := w.node.untilShutdown(ctx)
	defer cancel()
	ctx, release := w.node.untilRevoked(ctx, w.caller)
	defer release()
	if err := w.start(ctx, send); err != nil {
		return err
	}

	refresh := time.NewTimer(nextRefresh())
	defer refresh.Stop()
	var ackRequested <-chan struct{}
	if w.ack != nil {
		ackRequested = w.ack.Notify()
	}
	limiter := rate.NewLimiter(rate.Every(updateInterval), updateBurst)

	ticks := 0
	bookmark := noBookmark
	for {
		if err := w.sendState(ctx, send, bookmark); err != nil {
			return err
		}
		bookmark = noBookmark
		select {
		case <-w.changes.C():
			// Allow comes first because it is cheaper than Wait, which searches ctx for a deadline.
			if !limiter.Allow() {
				_ = limiter.Wait(ctx) // The next select notices that ctx has ended.
			}
		case <-refresh.C:
			refresh.Reset(nextRefresh())
			if err := w.node.MissesWrites(); err != nil {
				// If the watch stayed open, it would send no changes, and its caller would not look
				// for another node.
				return err
			}
			ticks++
			if ticks%refreshesPerBookmark == 0 {
				bookmark = plainBookmark
			}
		case <-ackRequested:
			bookmark = ackBookmark
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		waitInQueue()
	}
}

// start sends the id of an acknowledging watch. If the caller resumes after an index that this node
// has not applied yet, start waits for it, or resets the watch if the index is not in the log.
func (w *Watch) start(ctx context.Context, send Send) error {
	if w.ack != nil {
		id := w.ack.ID() + watchIDSeparator + w.node.peers.RaftID()
		if err := send(watch.NewEvent(api.EventHello, api.Hello{Watch: id})); err != nil {
			return err
		}
	}
	if w.node.Applied() >= w.request.Index {
		return nil
	}
	if err := send(); err != nil {
		return err
	}
	foreign, err := w.node.isForeignIndex(ctx, w.request.Index)
	if foreign {
		w.cursor.Reset()
	}
	return err
}

// pendingEvents returns the events up to the latest state. It uses [Watch.computeEvents] unless
// they are cheap to create. Transitions never are.
func (w *Watch) pendingEvents(ctx context.Context, bookmark bookmarkKind) ([]watch.Event, error) {
	if !w.request.Transitions {
		events, err := w.nextEvents(ctx, bookmark, w.cursor.AdvanceIfCheap)
		if !errors.Is(err, watch.ErrNotCheap) {
			return events, err
		}
	}
	return w.computeEvents(ctx, bookmark)
}

// sendState sends what has changed up to the latest state, and a bookmark if requested.
func (w *Watch) sendState(ctx context.Context, send Send, bookmark bookmarkKind) error {
	defer w.caller.Release()

	events, err := w.pendingEvents(ctx, bookmark)
	if err != nil || len(events) == 0 {
		return err
	}
	if w.ack != nil {
		w.ack.Sent(events[len(events)-1].ID)
	}
	return send(events...)
}

// computeEvents waits in the caller's queue for the CPUs.
// A watch buffers no events, so it can wait as long as that takes.
func (w *Watch) computeEvents(ctx context.Context, bookmark bookmarkKind) (events []watch.Event, err error) {
	w.caller.Release()
	err = w.node.compute(ctx, w.caller, 0, func(ctx context.Context) (err error) {
		events, err = w.nextEvents(ctx, bookmark, w.cursor.Advance)
		return err
	})
	return events, err
}

// advanceFunc is [watch.Cursor.Advance] or [watch.Cursor.AdvanceIfCheap].
type advanceFunc func(ctx context.Context, state *catalog.State, age time.Duration) ([]watch.Event, error)

func (w *Watch) nextEvents(ctx context.Context, bookmark bookmarkKind, advance advanceFunc) ([]watch.Event, error) {
	// The state is read after its age, so the state is at least as new as the age says.
	age, _ := w.node.freshness()
	state := w.node.state()
	if err := w.node.checkCredentials(w.caller); err != nil {
		return nil, err
	}

	position := w.cursor.Position()
	synced := w.cursor.Synced()
	events, err := advance(ctx, state, age)
	if err != nil {
		return nil, err
	}
	if bookmark != noBookmark {
		events = append(events, w.cursor.Bookmark(state.Index(), age, bookmark == ackBookmark))
	}
	advanced := synced && position < state.Index()
	if w.request.Transitions && advanced {
		return w.addTransitions(events, position, state.Index())
	}
	return events, nil
}

// addTransitions adds the transitions between two indexes to a set of events. The id stays on the
// last event, so that a client that resumes with the id has the transitions too.
func (w *Watch) addTransitions(events []watch.Event, after, upTo uint64) ([]watch.Event, error) {
	list := w.node.machine.Records(history.Query{
		Services: w.request.Services,
		Visible:  w.node.visibleInHistory(w.caller),
		After:    after,
		UpTo:     upTo,
		Limit:    defaultTransitions,
	})
	if len(list.Records) == 0 {
		return events, nil
	}
	body := api.TransitionList{Index: upTo, Transitions: timeline.Transitions(list.Records), Truncated: list.More}
	e := watch.NewEvent(api.EventTransitions, body)
	if len(events) == 0 {
		e.Last = true
		e.ID = upTo
	}
	firstID := slices.IndexFunc(events, func(e watch.Event) bool { return e.Last })
	return slices.Insert(events, max(firstID, 0), e), w.caller.Reserve(nil, len(e.Data))
}
