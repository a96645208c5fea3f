package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/client/sockets"
	"github.com/musterhq/muster/internal/ipaddr"
	"github.com/musterhq/muster/registry"
)

// An open port does not prove that the child is serving. The port may belong to an earlier start of
// the same command, or the child may be a one-off job that was started with the flags of a server.
// Such a child must not take over the instance, because its exit would deregister the application
// that is serving. This file therefore follows two rules:
//
//  1. An instance that works is taken over only for an application that listens itself. With
//     SO_REUSEPORT, both listen at the same port.
//  2. If the earlier application outlives the later one, it gets the instance back.

const (
	// takeoverInterval is how often the instance is read while its takeover has to wait.
	takeoverInterval = 250 * time.Millisecond
	readTimeout      = 3 * time.Second
)

// ErrPortTaken is passed to [Config.OnRetry] while the instance is registered and a process other
// than the child is listening on its port.
var ErrPortTaken = errors.New("another process is listening on the instance's port")

// predecessor is an application on this machine from which the instance was taken over.
type predecessor struct {
	instance registry.Instance // its registration before the takeover
	sockets  []sockets.Socket  // the sockets on which it was listening at that time
}

// awaitTakeover waits until rule 1 allows the registration, and returns the option for it.
// It returns false if ctx ends first.
func (k *keeper) awaitTakeover(ctx context.Context) (option client.RegisterOption, ok bool) {
	ok = k.Retry(ctx, lifecycle.RetryTimes{Interval: takeoverInterval}, func() (err error) {
		option, err = k.decideTakeover(ctx)
		return err
	})
	return option, ok
}

// decideTakeover returns the option with which the instance may be registered now, or why it may
// not. It also records the predecessor.
func (k *keeper) decideTakeover(ctx context.Context) (client.RegisterOption, error) {
	listening, listErr := sockets.ListeningAt(k.Instance.Port)
	own, _ := sockets.SplitOwn(listening)
	holdsPort := len(own) > 0
	stored, err := k.readInstance(ctx)
	k.life.MarkReadyOnOutage(ctx, err)
	switch {
	case stored == nil && holdsPort:
		// This includes a failed read, because the process that holds the port may always register.
		return client.InBackground(), nil
	case err != nil:
		return nil, err
	case stored == nil:
		return client.AsStandby(), nil // The holder of the port may be registering at this moment.
	case stored.Expired:
		return client.InBackground(), nil
	case stored.Lease == nil && !k.hasChild:
		// The user is switching the same application from 'muster register' to 'muster run'.
		return client.InBackground(), nil
	}

	// Sockets are not always visible, so the probe of WatchPort, which has found the port open,
	// also counts as evidence. If the stored instance has the same address and port, the probe
	// may have reached that application. Otherwise, it has reached ours.
	sameEndpoint := stored.Address == k.Instance.Normalize().Address && stored.Port == k.Instance.Port
	others := k.socketsOfOthers(ctx, stored)
	probedOther := k.WatchPort && sameEndpoint
	probedItself := k.WatchPort && !sameEndpoint
	otherListens := len(others) > 0 || probedOther
	listensItself := holdsPort || probedItself
	if otherListens && !listensItself {
		return nil, fmt.Errorf("%s %s is already registered: %w; stop that process or choose another port",
			stored.DisplayService(), stored.ID, ErrPortTaken)
	}
	areHidden := listErr != nil && runtime.GOOS == "linux"
	if areHidden && !listensItself {
		return nil, fmt.Errorf("%s %s is already registered, and it is unknown whether that process still listens: %w",
			stored.DisplayService(), stored.ID, listErr)
	}
	if len(others) > 0 && stored.RegistrationID != "" {
		k.predecessor = &predecessor{instance: *stored, sockets: others}
	}
	return client.InBackground(), nil
}

// readInstance returns what the registry has under the ID of the instance, or nil if it has
// nothing.
func (k *keeper) readInstance(ctx context.Context) (*registry.Instance, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	own := k.Instance.Normalize()
	response, err := apiclient.Do(ctx, k.API, apiclient.GetInstance(own.Service, own.ID))
	switch {
	case errors.Is(err, registry.ErrServiceNotFound), errors.Is(err, registry.ErrInstanceNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &response.Body, nil
}

// socketsOfOthers returns the sockets with which other applications on this machine serve an
// instance.
func (k *keeper) socketsOfOthers(ctx context.Context, i *registry.Instance) []sockets.Socket {
	isLocal := ipaddr.IsLocal(ctx, i.Address)
	if !isLocal && i.Address != k.Instance.Address {
		return nil
	}
	listening, _ := sockets.ListeningAt(i.Port) // The caller has seen the same error.
	_, others := sockets.SplitOwn(listening)
	if !isLocal || net.ParseIP(i.Address) == nil {
		return others // NAT or a host name may lead to any of them.
	}
	return slices.DeleteFunc(others, func(s sockets.Socket) bool {
		ip := s.Local.Addr()
		return !ip.IsUnspecified() && ip.String() != i.Address
	})
}

// handBackToPredecessor implements rule 2: it restores the registration of a predecessor that is
// still listening. This process is then superseded, so its own deregistration has no effect.
func (k *keeper) handBackToPredecessor(ctx context.Context) {
	p := k.predecessor
	k.predecessor = nil
	if p == nil || !p.stillListens() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	err := k.replaceOwn(ctx, p.instance)
	for errors.Is(err, registry.ErrPreconditionFailed) { // The instance changed after it was read.
		err = k.replaceOwn(ctx, p.instance)
	}
	if err != nil {
		k.OnError(fmt.Errorf("failed to hand the registration back to the process that is still running "+
			"(it will re-register on its own): %w", err))
	}
}

// replaceOwn replaces the stored instance, but only if it still belongs to this process.
func (k *keeper) replaceOwn(ctx context.Context, replacement registry.Instance) error {
	stored, err := k.readInstance(ctx)
	if stored == nil || stored.RegistrationID != k.life.Registration.Instance().RegistrationID {
		return err
	}
	_, err = apiclient.Do(ctx, k.API, apiclient.ReplaceUnchanged(*stored, replacement))
	return err
}

func (p *predecessor) stillListens() bool {
	now, _ := sockets.ListeningAt(p.instance.Port) // After an error, the predecessor registers by itself.
	return slices.ContainsFunc(p.sockets, func(s sockets.Socket) bool { return slices.Contains(now, s) })
}
