package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// DefaultTTL is the TTL of the lease if neither the instance nor [WithTTL] sets it.
const DefaultTTL = 15 * time.Second

// refusedRetryDelay is the delay before a refused registration is retried.
const refusedRetryDelay = 30 * time.Second

// RegisterOption is an option of [Client.Register].
type RegisterOption func(*registerOptions)

type registerOptions struct {
	lease      registry.Lease
	background bool
}

// WithTTL sets the TTL of the lease. Without a heartbeat for this time, the instance becomes
// unhealthy. The client sends three heartbeats per TTL.
func WithTTL(ttl time.Duration) RegisterOption {
	return func(o *registerOptions) { o.lease.TTL = registry.Duration(ttl) }
}

// WithDeregisterAfter makes the registry deregister the instance this long after its lease has
// expired, for example after a crash.
func WithDeregisterAfter(d time.Duration) RegisterOption {
	return func(o *registerOptions) { o.lease.DeregisterAfter = registry.Duration(d) }
}

// InBackground makes [Client.Register] return immediately. The client registers the instance as
// soon as a node responds. If the registry refuses the instance, [Registration.Status] tells why.
func InBackground() RegisterOption {
	return func(o *registerOptions) { o.background = true }
}

// Register registers an instance and keeps it registered until [Registration.Close] or
// [Registration.Drain]. The client sends heartbeats, and registers the instance again if the
// registry has lost it or holds another document.
//
// Register returns when the registration is acknowledged. While no node accepts it, Register
// retries until ctx ends. If it returns an error, the instance is not registered: the client rolls
// back what may have been applied. An application that must start without the registry uses
// [InBackground].
//
// Another call with the same service and id replaces the document and returns the same
// [Registration]. If that fails, the previous document stays.
//
// If another client registers the same service and id later, it takes the instance over, and the
// state becomes [Superseded]. Register then returns [registry.ErrSuperseded] for this instance.
// When the other client has deregistered it or let its lease expire for a whole TTL, this one
// registers it again. The client sets [registry.Instance.RegistrationID] for this purpose.
func (c *Client) Register(
	ctx context.Context, instance registry.Instance, opts ...RegisterOption,
) (_ *Registration, err error) {
	options := registerOptions{lease: registry.Lease{TTL: registry.Duration(DefaultTTL)}}
	if instance.Lease != nil {
		options.lease = *instance.Lease
		options.lease.TTL = cmp.Or(options.lease.TTL, registry.Duration(DefaultTTL))
	}
	for _, set := range opts {
		set(&options)
	}
	instance.Lease = &options.lease
	instance.RegistrationID = c.registrations.id
	document := instance.Normalize()
	if document.Service == c.config.Identity && c.registrations.server.Load() != nil {
		document.Identity = true
	}
	if err := document.Validate(); err != nil {
		return nil, fmt.Errorf("register: %w", err)
	}
	if options.background {
		return c.registrations.registerInBackground(ctx, document)
	}
	ctx, end := c.tracer.start(ctx, "muster.Register", document.Service, document.ID)
	defer end(&err)
	r, err := c.registrations.reserve(ctx, api.InstanceName{Service: document.Service, ID: document.ID})
	if err != nil {
		return nil, err
	}
	if err := r.register(ctx, document); err != nil {
		return nil, fmt.Errorf("register %s %s: %w", document.Service, document.ID, err)
	}
	return r, nil
}

// registrations holds all registrations of a client.
// Those with the same TTL share a [heartbeatLoop].
type registrations struct {
	calls  *apiclient.Client
	id     string // the registration ID of all instances
	logger *slog.Logger
	tracer callTracer

	server     atomic.Pointer[mtls.Server] // nil until [Client.Listener] is called
	reportSoon chan<- struct{}             // asks for the report of the listener

	ctx     context.Context // of the background work; ends with close
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu           sync.Mutex // also guards the fields of each registration
	byName       map[api.InstanceName]*Registration
	loops        map[time.Duration]*heartbeatLoop // by TTL
	lastVersion  uint64
	firstService string
	closed       bool
}

func newRegistrations(calls *apiclient.Client, id string, logger *slog.Logger, tracer callTracer) *registrations {
	g := &registrations{
		calls: calls, id: id, logger: logger, tracer: tracer,
		byName: map[api.InstanceName]*Registration{}, loops: map[time.Duration]*heartbeatLoop{},
	}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// close stops all heartbeats. The leases expire.
func (g *registrations) close() {
	g.mu.Lock()
	g.closed = true
	for _, r := range g.byName {
		if !r.closing {
			g.stopHeartbeats(r)
			r.setState(Abandoned, nil)
		}
	}
	g.mu.Unlock()
	g.cancel()
	g.running.Wait()
}

// start runs work in the background. It returns false if the client is closed.
// The caller must hold g.mu, here and below.
func (g *registrations) start(work func(ctx context.Context)) bool {
	if !g.closed {
		g.running.Go(func() { work(g.ctx) })
	}
	return !g.closed
}

// get returns the registration of an instance, and creates it if there is none.
// The error is [ErrClosed].
func (g *registrations) get(name api.InstanceName) (*Registration, error) {
	if g.closed {
		return nil, ErrClosed
	}
	if r := g.byName[name]; r != nil {
		return r, nil
	}
	return g.add(name), nil
}

// add creates a registration, which replaces the last one of that name.
func (g *registrations) add(name api.InstanceName) *Registration {
	r := &Registration{
		group: g, name: name, writing: make(chan struct{}, 1),
		status: Status{State: Registering, Since: time.Now()}, changed: make(chan struct{}),
	}
	g.byName[name] = r
	g.firstService = cmp.Or(g.firstService, name.Service)
	return r
}

func (g *registrations) nextVersion() uint64 {
	g.lastVersion++
	return g.lastVersion
}

// startHeartbeats adds a registration to the heartbeat loop of its TTL.
func (g *registrations) startHeartbeats(r *Registration) {
	ttl := time.Duration(r.document.Lease.TTL)
	if r.loop != nil && r.loop.ttl == ttl {
		return
	}
	g.stopHeartbeats(r)
	loop := g.loops[ttl]
	if loop == nil {
		loop = newHeartbeatLoop(g, ttl)
		g.loops[ttl] = loop
		g.start(loop.run)
	}
	loop.registrations[r] = struct{}{}
	r.loop = loop
}

func (g *registrations) stopHeartbeats(r *Registration) {
	loop := r.loop
	if loop == nil {
		return
	}
	r.loop = nil
	delete(loop.registrations, r)
	if len(loop.registrations) == 0 {
		delete(g.loops, loop.ttl)
		close(loop.stopped)
	}
}

// registerInBackground leaves the registration of a document to its heartbeat loop. If the last
// registration of the instance is being closed, it first waits for that.
func (g *registrations) registerInBackground(ctx context.Context, document registry.Instance) (*Registration, error) {
	name := api.InstanceName{Service: document.Service, ID: document.ID}
	for {
		r, err := g.setDocument(name, document)
		if r != nil || err != nil {
			return r, err
		}
		if r, err = g.reserve(ctx, name); err != nil {
			return nil, err
		}
		r.unlock()
	}
}

// setDocument sets the document to register. It returns nil if the registration is being closed.
func (g *registrations) setDocument(name api.InstanceName, document registry.Instance) (*Registration, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, err := g.get(name)
	if err != nil || r.closing {
		return nil, err
	}
	g.replaceDocument(r, document)
	return r, nil
}

// replaceDocument lets the heartbeat loop register another document. The caller must hold g.mu.
func (g *registrations) replaceDocument(r *Registration, document registry.Instance) {
	r.document = document
	r.version = g.nextVersion()
	r.retryAt = time.Time{}
	if r.outdated == nil {
		r.outdated = errNewDocument
	}
	g.startHeartbeats(r)
	concurrent.Notify(r.loop.wake)
}

var errNewDocument = errors.New("the document is new")

// reserve returns the registration of an instance and locks it. If the last registration was
// closed, it returns a new one.
func (g *registrations) reserve(ctx context.Context, name api.InstanceName) (*Registration, error) {
	for {
		g.mu.Lock()
		r, err := g.get(name)
		g.mu.Unlock()
		if err != nil {
			return nil, err
		}
		if err := r.lock(ctx); err != nil {
			return nil, err
		}
		g.mu.Lock()
		current := g.byName[name] == r
		if current && r.done {
			g.mu.Unlock()
			r.unlock()
			return nil, fmt.Errorf("register %s %s: %w", name.Service, name.ID, registry.ErrSuperseded)
		}
		if current && !r.closing {
			g.mu.Unlock()
			return r, nil
		}
		if current { // The deregistration failed. The next registration has to decide its uncertain register calls.
			next := g.add(name)
			next.uncertain = slices.Clone(r.uncertain)
			next.mayExist = r.mayExist
			r.done = true
		}
		g.mu.Unlock()
		r.unlock()
	}
}

// register registers a document, until it is accepted or refused or ctx ends. The caller must have
// locked r; register unlocks it.
func (r *Registration) register(ctx context.Context, document registry.Instance) error {
	g := r.group
	g.mu.Lock()
	rc := newRegisterCall(g.calls, target{r, g.nextVersion(), document})
	g.mu.Unlock()
	err := retry(ctx, func() error { return g.try(ctx, rc) })
	g.mu.Lock()
	defer g.mu.Unlock()
	if isSuperseded(err) {
		r.superseded()
	}
	switch {
	case err == nil && r.closing: // Close was called and waits for the lock.
	case err == nil && g.closed:
		err = ErrClosed
	case err == nil:
		g.startHeartbeats(r)
	case r.loop == nil && !r.closing: // There is no earlier document to keep.
		r.closing = true
		if g.start(r.withdraw) {
			return err
		}
	}
	r.unlock()
	return err
}

// target is an instance in a [registerCall].
type target struct {
	*Registration
	version  uint64
	document registry.Instance
}

// registered is the result for a [target].
type registered struct {
	instance registry.Instance
	digest   string
	created  bool
	index    uint64
}

// registerCall is a registration of one or more instances with an idempotency key. It can be
// retried, but is applied only once. Once it is decided, copies that are still in flight have no
// effect.
type registerCall struct {
	targets []target
	send    func(ctx context.Context) ([]registered, error)
	decided bool // guarded by registrations.mu
}

// newRegisterCall returns a call for targets of which all or none were registered before.
// The caller must hold the lock of the registrations.
func newRegisterCall(calls *apiclient.Client, targets ...target) *registerCall {
	rc, again := &registerCall{targets: targets}, targets[0].wasRegistered()
	missing := errors.Is(targets[0].outdated, ErrForgotten)
	if len(targets) == 1 {
		call := apiclient.Register(targets[0].document).Again(again, missing)
		rc.send = func(ctx context.Context) ([]registered, error) {
			response, err := apiclient.Do(ctx, calls, call)
			return []registered{{response.Body, response.Digest, response.Created, response.Index}}, err
		}
		return rc
	}
	documents := make([]registry.Instance, len(targets))
	for n, t := range targets {
		documents[n] = t.document
	}
	call := apiclient.RegisterAll(documents...).Again(again, missing)
	rc.send = func(ctx context.Context) ([]registered, error) {
		response, err := apiclient.Do(ctx, calls, call)
		if err != nil {
			return nil, err
		}
		results := make([]registered, len(targets))
		for n, result := range response.Body.Results {
			results[n] = registered{documents[n], result.Digest, result.Created, response.Body.Index}
			if result.Instance != nil {
				results[n].instance = *result.Instance
			}
		}
		return results, nil
	}
	return rc
}

// try sends a register call and records the result. The caller must have locked all targets.
func (g *registrations) try(ctx context.Context, rc *registerCall) error {
	if err := g.awaitListener(ctx, rc); err != nil {
		return err
	}
	results, err := rc.send(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	rc.decided = rc.decided || err == nil || isRefused(err)
	for n, t := range rc.targets {
		switch {
		case err == nil:
			t.registered(t, results[n])
		case fault.IsUnknown(err):
			t.mayExist = true
			if !slices.Contains(t.uncertain, rc) {
				t.uncertain = append(t.uncertain, rc)
			}
		}
		t.uncertain = slices.DeleteFunc(t.uncertain, func(rc *registerCall) bool { return rc.decided })
	}
	return err
}

// isCurrent reports whether all targets still have to be registered with the documents of the call.
// The caller must hold the lock of the registrations.
func (rc *registerCall) isCurrent() bool {
	return !rc.decided && !slices.ContainsFunc(rc.targets, func(t target) bool {
		return t.closing || t.outdated == nil || t.Registration.version != t.version
	})
}

// retry calls write until it succeeds or is refused, the credentials are refused, or ctx ends.
func retry(ctx context.Context, write func() error) error {
	err := apiclient.Repeat(ctx, func() (bool, error) {
		err := write()
		return !isRefused(err), err
	})
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w; last error: %w", context.Cause(ctx), err)
	}
	return err
}

// jitter returns a random duration that differs from d by up to a tenth.
func jitter(d time.Duration) time.Duration {
	return d - d/10 + rand.N(d/5+1)
}

// isRefused reports whether the registry refused a call, so that retrying it is useless. A 401 says
// nothing about the call: it may succeed with the next token.
func isRefused(err error) bool {
	p, ok := errors.AsType[*api.Problem](err)
	return ok && p.Code != "" && !p.Code.Retryable() && p.Status >= 400 && p.Status < 500 && !fault.IsUnknown(err) &&
		p.Code != api.CodeUnauthorized
}

// failedItem returns the position of the item for which a request with a number of items has
// failed, if the error names one.
func failedItem(err error, items int) (position int, ok bool) {
	p, ok := errors.AsType[*api.Problem](err)
	if !ok || p.Position == nil {
		return 0, false
	}
	return *p.Position, *p.Position >= 0 && *p.Position < items
}

func isSuperseded(err error) bool { return errors.Is(err, registry.ErrSuperseded) }

func isNotFound(err error) bool {
	return errors.Is(err, registry.ErrInstanceNotFound) || errors.Is(err, registry.ErrServiceNotFound)
}
