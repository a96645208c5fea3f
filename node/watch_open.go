package node

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

const (
	// maxWatchedServices is how many services one watch may name.
	maxWatchedServices = 1000

	// bookmarkInterval is the longest time between two events of a watch. Bookmarks come 1 to 3 s earlier, at random.
	bookmarkInterval = 15 * time.Second

	// refreshesPerBookmark is how often a watch reads the state between two bookmarks even without a notification.
	refreshesPerBookmark = 3

	// updateInterval and updateBurst limit how often a watch sends changes. Changes in between are sent together.
	updateInterval = 20 * time.Millisecond
	updateBurst    = 10

	// A watch needs memory for each service that it names, and more if it acknowledges.
	watchedServiceBytes = 96
	ackServiceBytes     = 256
)

// WatchRequest is what a caller wants to watch.
type WatchRequest struct {
	watch.Selection
	Consistency Consistency // of the first state
	Transitions bool        // also send transitions

	Resume bool
	Index  uint64 // after which to resume

	// Ack is the name of an acknowledging watch, which drains wait for. It is "" for other watches. See [Node.Watch].
	Ack string

	// Application is the name under which [Node.Watchers] lists the watch. The default is Ack, or else the application
	// in the user agent.
	Application string
}

func (r WatchRequest) validate() error {
	switch {
	case r.All && len(r.Services) > 0:
		return invalid(api.ParamAll, "can't be combined with %s", api.ParamService)
	case !r.All && len(r.Services) == 0:
		return invalid(api.ParamService, "is missing: name one or more services, or set %s=true", api.ParamAll)
	case len(r.Services) > maxWatchedServices:
		return invalid(api.ParamService,
			"is given %d times, but a watch can name %d services; use %s=true or several watches",
			len(r.Services), maxWatchedServices, api.ParamAll)
	}
	for _, name := range r.Services {
		if !registry.ValidName(name) {
			return invalid(api.ParamService, "%q is not a valid name", name)
		}
	}
	return nil
}

// size returns the estimated memory of the watch in bytes.
func (r WatchRequest) size() int {
	bytes := watchedServiceBytes * len(r.Services)
	if r.Query.Filter != nil {
		bytes += r.Query.Filter.Size()
	}
	return bytes
}

// Watch is an open watch. It has no queue: when the caller can receive more, the watch compares the latest state with
// what the caller has. It must not be used concurrently.
type Watch struct {
	Index uint64        // of the state when the watch was opened
	Age   time.Duration // of that state

	node    *Node
	caller  Caller
	request WatchRequest

	// memory is reserved for the watch itself. The caller reserves memory only for the events that are being sent.
	memory quota.Reservation

	// ackMemory is reserved as long as drains remember the watch, which may be longer than the watch is open.
	ackMemory *quota.Reservation

	changes *catalog.Subscription
	cursor  *watch.Cursor
	ack     *drain.Watch // nil if the watch does not acknowledge
	unlist  func()       // removes the watch from [Node.Watchers]
}

// Watch opens a watch, which the caller must close. It has the errors of [Node.Read], and [registry.ErrInvalid]. If the
// caller may not read a service that it names, the error is an [operation.Error] with the position of that service.
//
// In a secure cluster, the watch of an anonymous caller does not acknowledge: it must not delay drains.
func (n *Node) Watch(ctx context.Context, caller Caller, r WatchRequest) (*Watch, error) {
	if n.config.Access != nil && caller.isAnonymous() {
		r.Ack = ""
	}

	if err := r.validate(); err != nil {
		return nil, err
	}
	if err := n.authorizeWatch(caller, r); err != nil {
		return nil, err
	}
	if err := n.MissesWrites(); err != nil {
		return nil, err
	}
	if n.ShuttingDown() {
		return nil, ErrShuttingDown
	}
	view, err := n.Read(ctx, caller, r.Consistency)
	if err != nil {
		return nil, err
	}

	r.Services = slices.Sorted(slices.Values(r.Services))
	r.Visible = n.readable(caller)
	r.Reserve = func(e *catalog.Encoding) error { return caller.Reserve(e, len(e.Data)) }
	w := &Watch{
		Index:   view.Index(),
		Age:     view.Age,
		node:    n,
		caller:  caller,
		request: r,
		cursor:  watch.New(r.Selection),
		unlist:  func() {},
	}
	if r.Resume {
		w.cursor = watch.Resume(r.Selection, r.Index)
	}
	if err := w.reserve(); err != nil {
		w.memory.Release()
		w.ackMemory.Release()
		return nil, err
	}

	// The subscription begins before the state for the first events is read, so that no change is missed.
	if r.All {
		w.changes = n.machine.Catalog().SubscribeAll()
	} else {
		w.changes = n.machine.Catalog().Subscribe(r.Services...)
	}

	// A plain watch of all services, such as a dashboard's, is not listed as a watcher of each service.
	if !r.All || r.Ack != "" {
		application := cmp.Or(r.Application, r.Ack, caller.application())
		w.unlist = n.callMonitor.AddWatch(application, r.Services)
	}
	return w, nil
}

// reserve releases the memory of the request, and reserves the memory of the watch instead. It also registers an
// acknowledging watch for drains.
func (w *Watch) reserve() (err error) {
	memory := w.node.limits.watches
	client := w.caller.account()
	w.memory = memory.NewReservation(client)
	w.ackMemory = new(memory.NewReservation(client))
	w.caller.Release()

	r := w.request
	if err := w.memory.Add(w.caller.requestMemory + r.size()); err != nil {
		return err
	}
	if r.Ack == "" {
		return nil
	}
	if err := w.ackMemory.Add(ackServiceBytes * max(len(r.Services), 1)); err != nil {
		return err
	}
	w.ack, err = w.node.watchers.Add(w.caller.owner(), r.Ack, r.Services...)
	return err
}

func (n *Node) authorizeWatch(caller Caller, r WatchRequest) error {
	if r.All && r.Ack != "" { // The drains of all services would wait for it.
		return n.authorize(caller, auth.Read, auth.AllServices)
	}
	for position, service := range r.Services {
		if err := n.authorize(caller, auth.Read, service); err != nil {
			return &operation.Error{Position: position, Err: err}
		}
	}
	return nil
}

// Close closes the watch. Call it once. Drains still wait for an acknowledging watch for some time; see
// [Node.EndWatch].
func (w *Watch) Close() {
	w.unlist()
	w.changes.Close()
	w.memory.Release()
	if w.ack != nil && w.ack.Close() {
		time.AfterFunc(drain.Retention, w.ackMemory.Release)
	} else {
		w.ackMemory.Release()
	}
}

// Send delivers events to the caller of a watch, and may block until the caller reads them. Without events, it tells
// the caller that the watch is open.
type Send func(events ...watch.Event) error

// bookmarkKind says which bookmark follows the next changes.
type bookmarkKind int

const (
	noBookmark bookmarkKind = iota
	plainBookmark
	ackBookmark // asks for an acknowledgement, because a drain waits
)

// Run sends events until send fails, ctx ends, the caller's token is revoked or expires, or the node shuts down or
// misses writes. It returns the reason. The caller can then resume on any node.
func (w *Watch) Run(ctx context.Context, send Send) error {
	ctx, cancel := w.node.untilShutdown(ctx)
	defer cancel()
	ctx, release := w.node.untilRevoked(ctx, w.caller)
	defer release()
	if err := w.start(ctx, send); err != nil {
		return err
	}

	bookmarkPeriod := bookmarkInterval - time.Second - rand.N(2*time.Second)
	ticker := time.NewTicker(bookmarkPeriod / refreshesPerBookmark)
	defer ticker.Stop()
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
		case <-ticker.C:
			if err := w.node.MissesWrites(); err != nil {
				// If the watch stayed open, it would send no changes, and its caller would not look for another node.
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
	}
}

// start sends the id of an acknowledging watch. If the caller resumes after an index that this node has not applied
// yet, start waits for it, or resets the watch if the index is not in the log.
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

// pendingEvents returns the events up to the latest state. It waits in the queue for the CPUs unless they are cheap to
// create. Transitions never are.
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

// addTransitions adds the transitions between two indexes to a set of events. The id stays on the last event, so that a
// client that resumes with the id has the transitions too.
func (w *Watch) addTransitions(events []watch.Event, after, upTo uint64) ([]watch.Event, error) {
	list := w.node.machine.Transitions(history.Query{
		Services: w.request.Services,
		Visible:  w.node.readable(w.caller.withoutPublic()),
		After:    after,
		UpTo:     upTo,
		Limit:    defaultTransitions,
	})
	if len(list.Transitions) == 0 {
		return events, nil
	}
	body := api.TransitionList{Index: upTo, Transitions: apiTransitions(list.Transitions), More: list.More}
	e := watch.NewEvent(api.EventTransitions, body)
	if len(events) == 0 {
		e.Last = true
		e.ID = upTo
	}
	firstID := slices.IndexFunc(events, func(e watch.Event) bool { return e.Last })
	return slices.Insert(events, max(firstID, 0), e), w.caller.Reserve(nil, len(e.Data))
}

// Watchers returns the open watches of a service on all nodes. The service may have no instances. An application is
// usually named after its service, so the list has only names that [Node.maySeeCall] allows.
func (n *Node) Watchers(ctx context.Context, caller Caller, service string) (api.WatcherList, error) {
	if err := n.authorize(caller, auth.Read, service); err != nil {
		return api.WatcherList{}, err
	}
	if err := n.authorizeAny(caller); err != nil {
		return api.WatcherList{}, err
	}
	if err := caller.Reserve(nil, reportMemory); err != nil {
		return api.WatcherList{}, err
	}

	list := n.callMonitor.Watchers(ctx, service)
	list.Watchers = slices.DeleteFunc(list.Watchers, func(w api.WatcherCount) bool {
		return !n.maySeeCall(caller, w.Name, service)
	})
	return list, nil
}
