package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// This file passes the calls of the application to the owners, and starts and stops their goroutines.

// maxBackgroundWrites is how many owners of a client may write at the same time without a call of
// the application. If the registry has lost all instances, this leaves room for other clients.
const maxBackgroundWrites = 8

// registrations holds the owners of a client's instances, and what they share.
type registrations struct {
	ctx        context.Context // ends when the client is closed
	calls      *apiclient.Client
	id         string // the registration ID of all instances
	logger     *slog.Logger
	logsStates bool // false if the command line prints them itself
	tracer     callTracer
	heartbeats *heartbeats
	writeSlots chan struct{} // has an element for each write in the background

	holdRecords held.Records // see [Registration.AwaitReady]

	// written is told about each change of a service, so that the client reads its own writes.
	written func(service, cluster string, index uint64)

	identity   string                      // see [Config.Identity]
	listener   atomic.Pointer[mtls.Server] // nil until [Client.Listener] is called
	reportSoon chan<- struct{}             // asks for the report of the listener

	mu           sync.Mutex // also guards each inbox and each [Registration]; never held during a request
	owners       map[api.InstanceName]*owner
	firstService string
}

func newRegistrations(c *Client) *registrations {
	g := &registrations{
		ctx:        c.ctx,
		calls:      c.calls,
		id:         rand.Text(),
		logger:     c.config.Logger,
		logsStates: !apiclient.CommandOf(&c.config).PrintsRegistrationState,
		tracer:     c.tracer,
		writeSlots: make(chan struct{}, maxBackgroundWrites),
		written:    c.cache.require,
		identity:   c.config.Identity,
		reportSoon: c.counter.ReportSoon,
		owners:     map[api.InstanceName]*owner{},
	}
	g.holdRecords = held.RecordsBeside(c.config.CacheFile)
	g.heartbeats = &heartbeats{
		ctx:        c.ctx,
		calls:      c.calls,
		listenerOf: g.listenerOf,
		byTTL:      map[time.Duration]map[*lease]struct{}{},
	}
	return g
}

// inbox is the part of an [owner] that other goroutines use.
type inbox struct {
	latest  *Registration // what [Client.Register] returns; a new one follows after Close or Drain
	calls   []*ownerCall  // that have not begun, the oldest first
	wake    chan struct{}
	stopped chan struct{} // closed when the goroutine ends; nil while none runs
}

// ownerCall is a call of the application that runs in the goroutine of an owner.
type ownerCall struct {
	registration *Registration
	run          func(*owner) error
	result       chan error
}

// open passes a call to the owner of an instance, for a [Registration] that is not closed.
// The error is [ErrClosed].
func (g *registrations) open(document *registry.Instance, run func(*owner) error) (*ownerCall, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return nil, ErrClosed
	}
	g.firstService = cmp.Or(g.firstService, document.Service)

	name := api.InstanceName{Service: document.Service, ID: document.ID}
	o := g.owners[name]
	if o == nil {
		o = &owner{group: g, name: name, inbox: inbox{wake: make(chan struct{}, 1)}}
	}
	if o.inbox.latest == nil || o.inbox.latest.closed {
		o.inbox.latest = newRegistration(o)
	}
	if r := o.inbox.latest; r.status.LastHeartbeat.IsZero() {
		r.instance = document
	}
	return o.enqueue(run), nil
}

// whileOpen runs a call in the goroutine of the owner, unless the registration is closed.
func (r *Registration) whileOpen(ctx context.Context, run func(*owner) error) error {
	g := r.owner.group
	g.mu.Lock()
	if r.closed {
		g.mu.Unlock()
		return errRegistrationClosed
	}
	call := r.owner.enqueue(run)
	g.mu.Unlock()
	return call.wait(ctx)
}

// errRegistrationClosed is a refusal like those of the registry, so [retry] stops at it.
var errRegistrationClosed = fmt.Errorf("%w: registration is closed", registry.ErrInstanceNotFound)

// closeWith closes the registration, and runs a call in the goroutine of the owner. It does nothing
// if the application has registered the instance again since an earlier Close or Drain.
func (r *Registration) closeWith(ctx context.Context, run func(*owner) error) error {
	g := r.owner.group
	g.mu.Lock()
	r.closed = true
	if current := cmp.Or(g.owners[r.owner.name], r.owner); current.inbox.latest != r {
		g.mu.Unlock()
		return nil
	}
	call := r.owner.enqueue(run)
	g.mu.Unlock()
	return call.wait(ctx)
}

// enqueue adds a call for the latest registration, and starts the goroutine unless it runs.
// The caller must hold group.mu.
func (o *owner) enqueue(run func(*owner) error) *ownerCall {
	call := &ownerCall{registration: o.inbox.latest, run: run, result: make(chan error, 1)}
	o.inbox.calls = append(o.inbox.calls, call)
	concurrent.Notify(o.inbox.wake)
	if o.inbox.stopped == nil {
		o.inbox.stopped = make(chan struct{})
		o.group.owners[o.name] = o
		go o.run()
	}
	return call
}

// wait returns the result of a call that ends with ctx. If ctx ends before the call has begun, the
// call still runs later. It can then change what is wanted, but sends no request.
func (call *ownerCall) wait(ctx context.Context) error {
	select {
	case err := <-call.result:
		return err
	case <-ctx.Done():
	}
	o := call.registration.owner
	o.group.mu.Lock()
	hasBegun := !slices.Contains(o.inbox.calls, call)
	o.group.mu.Unlock()
	if hasBegun {
		return <-call.result // It says what is wrong with the cluster.
	}
	return fmt.Errorf("wait for pending writes to the instance: %w", context.Cause(ctx))
}

// runNextCall runs the oldest call, if there is one.
func (o *owner) runNextCall() {
	call := o.takeCall()
	if call == nil {
		return
	}
	if o.registration != nil && o.registration != call.registration {
		o.registration.publishEnd(Deregistered)
	}
	o.registration = call.registration
	call.result <- call.run(o)
}

func (o *owner) takeCall() *ownerCall {
	o.group.mu.Lock()
	defer o.group.mu.Unlock()
	if len(o.inbox.calls) == 0 {
		return nil
	}
	call := o.inbox.calls[0]
	o.inbox.calls = slices.Delete(o.inbox.calls, 0, 1)
	if len(o.inbox.calls) > 0 {
		concurrent.Notify(o.inbox.wake)
	}
	return call
}

// stopIfDone reports whether the goroutine of the owner must end, and records that it does.
func (o *owner) stopIfDone() bool {
	g := o.group
	clientIsClosed := g.ctx.Err() != nil
	hasWork := o.wanted.document != nil || o.claim.mayExist
	if hasWork && !clientIsClosed {
		return false
	}
	if hasWork {
		o.stopHeartbeats()
		o.registration.publishEnd(Abandoned)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if len(o.inbox.calls) > 0 {
		return false
	}
	close(o.inbox.stopped)
	o.inbox.stopped = nil
	// A superseded owner stays, so that a later Register does not act as a new process.
	if !o.claim.wasRegistered {
		delete(g.owners, o.name)
	}
	return true
}

// wakeAll makes all owners look at the listener again.
func (g *registrations) wakeAll() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.owners {
		concurrent.Notify(o.inbox.wake)
	}
}

// wait waits for the owners and the heartbeats after the client was closed. It does not wait for a
// Close or Drain, which continues as long as its caller wants.
func (g *registrations) wait() {
	var running []chan struct{}
	g.mu.Lock()
	for _, o := range g.owners {
		if o.inbox.stopped != nil && !o.inbox.latest.closed {
			running = append(running, o.inbox.stopped)
		}
	}
	g.mu.Unlock()
	for _, stopped := range running {
		<-stopped
	}
	g.heartbeats.wait()
}

// untilClosed returns a context that also ends when the client is closed.
func (g *registrations) untilClosed(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if g.ctx.Err() != nil {
		cancel(ErrClosed)
	}
	stop := context.AfterFunc(g.ctx, func() { cancel(ErrClosed) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
