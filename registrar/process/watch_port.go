package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/client/sockets"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ipaddr"
	"github.com/musterhq/muster/registry"
)

// The port is tried every startInterval until it is open, and then every portInterval.
const (
	startInterval = 100 * time.Millisecond
	portInterval  = time.Second
)

// awaitPort returns false if ctx ends before the port of the instance is open.
func (k *keeper) awaitPort(ctx context.Context) bool {
	return k.Retry(ctx, lifecycle.RetryTimes{Interval: startInterval, Quiet: lifecycle.SlowStartup}, func() error {
		if k.CheckForwarder != nil {
			if err := k.checkForwarder(ctx); err != nil {
				return err
			}
		}
		switch {
		case !k.WatchPort:
			return nil
		case k.inheritsSockets: // They are open before the application has started, and if it ignores them.
			return k.probeAccept(ctx)
		default:
			return probePort(ctx, &k.Instance)
		}
	})
}

// acceptInterval is how often [keeper.probeAccept] looks at the queue of a port.
const acceptInterval = 20 * time.Millisecond

var errHiddenQueue = errors.New("cannot see whether the application accepts connections")

var unaccepted = sockets.Unaccepted // Tests replace it.

// probeAccept is like [probePort], but also waits until the application has accepted the connection.
// On other systems than Linux, which do not show the queues of sockets, an open port is enough.
func (k *keeper) probeAccept(ctx context.Context) error {
	target := registry.Instance{Address: cmp.Or(k.Instance.Address, "localhost"), Port: k.Instance.Port}
	if k.Application.IsValid() {
		target = registry.Instance{Address: k.Application.Addr().String(), Port: int(k.Application.Port())}
	}
	if err := probePort(ctx, &target); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, portInterval)
	defer cancel()
	for concurrent.Sleep(waiting, acceptInterval) {
		connections, err := unaccepted(target.Port)
		if err != nil && runtime.GOOS == "linux" {
			return fmt.Errorf("%w: %w; allow AF_NETLINK in a unit with ProcSubset=pid", errHiddenQueue, err)
		}
		if connections == 0 {
			// The queue also vanishes when the application closes the port.
			return probePort(ctx, &target)
		}
	}
	return fmt.Errorf("port %d is open, but the application is not accepting connections", target.Port)
}

// checkForwarder calls [Config.CheckForwarder], and aborts the run if the application is exposed.
// It then returns only when ctx has ended, so that nothing is retried or registered.
func (k *keeper) checkForwarder(ctx context.Context) error {
	err := k.CheckForwarder(ctx, &k.Instance)
	if errors.Is(err, ErrExposed) {
		k.exposure = err
		k.abort(ctx)
		<-ctx.Done()
	}
	return err
}

// CanServe implements [lifecycle.Application]. It stands in for [keeper.awaitPort].
func (k *keeper) CanServe(ctx context.Context) bool {
	if k.CheckForwarder != nil {
		return k.checkForwarder(ctx) == nil
	}
	if k.WatchPort && k.inheritsSockets {
		return k.probeAccept(ctx) == nil
	}
	if listening, _ := sockets.ListeningAt(k.Instance.Port); !k.WatchPort || len(listening) > 0 {
		return true
	}
	return probePort(ctx, &registry.Instance{Address: "localhost", Port: k.Instance.Port}) == nil
}

// reportPort reports to the registry and the supervisor when the port is closed or opened again,
// until ctx ends. A timeout is not reported, because that would take all instances of an overloaded
// service out of discovery.
func (k *keeper) reportPort(ctx context.Context, r *client.Registration) {
	open := true
	k.Readiness.SetUnhealthy(false)
	for concurrent.Sleep(ctx, portInterval) {
		// An open port is no result of a ttl check, so the reports are only about the instance. Their
		// errors are ignored, because the client retries a report that has failed.
		err := probePort(ctx, &k.Instance)
		switch {
		case open && errors.Is(err, syscall.ECONNREFUSED):
			open = false
			k.Readiness.SetUnhealthy(true)
			_ = r.ReportCheck(ctx, "", registry.Unhealthy, "port is refusing connections")
		case !open && err == nil:
			open = true
			k.Readiness.SetUnhealthy(false)
			_ = r.ReportCheck(ctx, "", registry.Healthy, "")
		}
	}
}

// probePort opens and closes a connection to an instance. If its address does not belong to this
// machine, the same port of localhost counts too: a machine behind NAT may be unable to reach its
// own public address.
func probePort(ctx context.Context, instance *registry.Instance) error {
	connect := func(host string) error {
		dialer := net.Dialer{Timeout: portInterval}
		conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(instance.Port)))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	if ipaddr.IsLocal(ctx, instance.Address) {
		return connect(instance.Address)
	}
	err := connect("localhost")
	if err != nil && connect(instance.Address) == nil {
		return nil
	}
	return err
}
