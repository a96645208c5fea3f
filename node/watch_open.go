package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// maxWatchedServices is how many services one watch may name.
	maxWatchedServices = 1000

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

	// Ack is the name of an acknowledging watch, which drains wait for.
	// It is "" for other watches. See [Node.Watch].
	Ack string

	// Application is the name under which [Node.Watchers] lists the watch. The default is Ack, or
	// else the application in the user agent.
	Application string
}

func (r WatchRequest) validate() error {
	switch {
	case r.All && len(r.Services) > 0:
		return invalid(api.ParamAll, "cannot be combined with %s", api.ParamService)
	case r.All && r.Checksum:
		return invalid(api.ParamAll, "cannot be combined with %s", api.ParamChecksum)
	case !r.All && len(r.Services) == 0:
		return invalid(api.ParamService, "is required; specify one or more services, or set %s=true", api.ParamAll)
	case len(r.Services) > maxWatchedServices:
		return invalid(api.ParamService,
			"too many services (%d, maximum %d per watch); use %s=true or open several watches",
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

// Watch is an open watch. It has no queue: when the caller can receive more, the watch compares the
// latest state with what the caller has. It must not be used concurrently.
type Watch struct {
	Index uint64        // of the state when the watch was opened
	Age   time.Duration // of that state

	node    *Node
	caller  Caller
	request WatchRequest

	// memory is reserved for the watch itself. The caller reserves memory only for the events that
	// are being sent.
	memory quota.Reservation

	// ackMemory is reserved as long as drains remember the watch, which may be longer than the
	// watch is open.
	ackMemory *quota.Reservation

	changes *catalog.Subscription
	cursor  *watch.Cursor
	ack     *drain.Watch // nil if the watch does not acknowledge
	unlist  func()       // removes the watch from [Node.Watchers]
}

// Watch opens a watch, which the caller must close. It has the errors of [Node.Read], and
// [registry.ErrInvalid]. If the caller may not read a service that it names, the error is an
// [operation.Error] with the position of that service.
//
// In a secure cluster, the watch of an anonymous caller does not acknowledge: it must not delay
// drains.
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

	// The subscription begins before the state for the first events is read, so that no change is
	// missed.
	if r.All {
		w.changes = n.machine.Catalog().SubscribeAll()
	} else {
		w.changes = n.machine.Catalog().Subscribe(r.Services...)
	}

	// A plain watch of all services, such as a dashboard's, is not listed as a watcher of each
	// service.
	if !r.All || r.Ack != "" {
		application := cmp.Or(r.Application, r.Ack, caller.application())
		w.unlist = n.callMonitor.AddWatch(application, r.Services)
	}
	return w, nil
}

// reserve releases the memory of the request, and reserves the memory of the watch instead. It also
// registers an acknowledging watch for drains.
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

// Close closes the watch. Call it once. Drains still wait for an acknowledging watch for some time;
// see [Node.EndWatch].
func (w *Watch) Close() {
	w.unlist()
	w.changes.Close()
	w.memory.Release()
	if w.ack != nil {
		w.ack.Close(w.ackMemory.Release)
	}
}
