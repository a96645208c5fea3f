// Package lifecycle takes an instance from the start of its application to its drain. The SDK's
// Client.Serve and 'muster run' share it, and add what is particular to a server in the same process
// and to a child process.
package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// DefaultDrain leaves an application most of the 10 s that container runtimes allow for a stop.
const DefaultDrain = 3 * time.Second

// Config describes an instance, and who is told about its state. Only WatchAddress may be nil.
type Config struct {
	API       *apiclient.Client // for single requests; is not closed
	CacheFile string            // that of the SDK's client, or ""
	Instance  registry.Instance
	Drain     time.Duration // longest time that a stop waits for the drain

	// SetAddress sets the address of the instance if it is missing.
	// It is retried until it succeeds.
	SetAddress func(context.Context, *registry.Instance) error

	// WatchAddress tells when the instance must be registered at another address.
	WatchAddress AddressWatch

	// Readiness is told when the start is complete: when the registration is ready, or when the
	// application can serve and the registry is down.
	Readiness *Reporter

	// OnRetry gets the reason why the instance is not registered yet.
	OnRetry func(error)

	// OnError gets all other problems, such as the error of a drain.
	OnError func(error)
}

// Registration is a pointer to the SDK's type of that name.
type Registration interface {
	comparable
	Instance() registry.Instance
	AwaitReady(ctx context.Context, onWait func(reason error)) error
	Drain(context.Context) error
	Close(context.Context) error
}

// Application is what a [Keeper] needs to know about the kind of its application.
type Application[R Registration] interface {
	// CanServe reports whether the application could serve callers who have it in their caches. The
	// address of the instance is still unknown.
	CanServe(context.Context) bool

	// Register waits until the instance may be registered, and registers it in the background. It
	// returns nil if that has failed, or if the context has ended.
	Register(context.Context) R

	// Follow reports the health of the application to a registration, until the context ends.
	Follow(context.Context, R)
}

// Keeper keeps one instance registered. Only one goroutine may use it, and [Config.Instance], at a
// time.
type Keeper[R Registration] struct {
	*Config
	Application Application[R]

	Registration R    // nil until the instance may be registered
	HasLeft      bool // [Keeper.Leave] has ended an earlier registration

	outage apiclient.OutageDetector
}

// Run takes these steps until ctx ends, and repeats all but the first whenever the machine's address
// changes:
//
//  1. Find the address of the instance.
//  2. Let the application register the instance, and follow its health.
//  3. Wait until the instance is healthy and not held by a rollout, and tell the supervisor.
//
// The instance stays registered afterward. To stop, call [Keeper.DrainInstance].
func (k *Keeper[R]) Run(ctx context.Context) {
	if !k.awaitAddress(ctx) {
		return
	}
	for {
		next := k.WatchAddress.RunUntilChange(ctx, k.Instance.Address, k.register)
		if next == "" {
			return
		}
		k.OnError(fmt.Errorf("local address changed from %s to %s", k.Instance.Address, next))
		// This does not wait for the port at the new address, because the application may listen only
		// at the old one.
		k.Leave(ctx)
		k.Instance.Address = next
	}
}

// awaitAddress returns false if ctx ends before the address of the instance is known.
func (k *Keeper[R]) awaitAddress(ctx context.Context) bool {
	return k.Retry(ctx, RetryTimes{Interval: time.Second}, func() error {
		err := k.SetAddress(ctx, &k.Instance)
		if err != nil && k.Application.CanServe(ctx) {
			k.MarkReadyOnOutage(ctx, err)
		}
		return err
	})
}

// register registers the instance, and follows it until ctx ends.
func (k *Keeper[R]) register(ctx context.Context) {
	r := k.Application.Register(ctx)
	if isNil(r) {
		return
	}
	k.Registration = r
	defer concurrent.Start(ctx, k.awaitReady)()
	k.Application.Follow(ctx, r)
}

// Leave ends the registration, so that another one can follow.
func (k *Keeper[R]) Leave(ctx context.Context) {
	if isNil(k.Registration) {
		return
	}
	if err := k.Registration.Close(ctx); err != nil {
		k.OnError(err) // The heartbeats have stopped, and the client keeps trying.
		return
	}
	k.Registration = *new(R)
	k.HasLeft = true
}

// DrainInstance takes the instance out of discovery, and waits until its callers know that, for at
// most [Config.Drain]. It does so even if ctx has ended, and a failure is only reported.
func (k *Keeper[R]) DrainInstance(ctx context.Context) {
	if isNil(k.Registration) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), k.Drain)
	defer cancel()
	if err := k.Registration.Drain(ctx); err != nil && !errors.Is(err, registry.ErrSuperseded) {
		k.OnError(err)
	}
}

func isNil[R Registration](r R) bool { return r == *new(R) }
