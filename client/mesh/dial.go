package mesh

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/internal/client/mesh/proxied"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// dialTimeout is the default limit for opening a connection, as in [http.DefaultTransport].
const dialTimeout = 30 * time.Second

// newPool returns a pool for the connections to an instance, with the limits of the base transport.
func (i *instance) newPool(target pool.Target) *pool.Pool {
	base := i.all.base
	return pool.New(pool.Config{
		Dial:        func(ctx context.Context) (pool.Conn, error) { return i.dial(ctx, target) },
		MaxConns:    base.MaxConnsPerHost,
		MaxIdle:     max(0, cmp.Or(base.MaxIdleConnsPerHost, http.DefaultMaxIdleConnsPerHost)),
		IdleTimeout: base.IdleConnTimeout,
	})
}

// dial opens an HTTP connection to the address of an instance. So the URL, the Host header and the
// TLS server name can be those of the service.
func (i *instance) dial(ctx context.Context, target pool.Target) (pool.Conn, error) {
	socket := i.socketFor(target)
	call := proxied.FromContext(ctx)
	if call == nil || call.NewConn == nil {
		return pool.DialClientConn(ctx, i.all.base, target, socket)
	}
	conn, err := socket.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return call.NewConn(ctx, conn)
}

// socketFor returns how the connection beneath HTTP is opened. With mutual TLS, an https URL adds
// its own TLS on top.
func (i *instance) socketFor(target pool.Target) pool.Socket {
	dial, dialTLS := dialFuncs(i.all.base)
	var socket pool.Socket
	switch {
	case i.all.identity != nil && i.hasIdentity:
		dial = i.withMutualTLS(dial)
	case dialTLS != nil && target.ServerName != "":
		dial = dialTLS
		socket.HasTLS = true
	}
	socket.Dial = func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx, "tcp", i.address)
		if err == nil {
			i.watch(conn)
		}
		return conn, err
	}
	return socket
}

// watch ends a connection if the machine of the instance is gone.
func (i *instance) watch(conn net.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.all.watchdog.Watch(conn, deadpeer.Instance{Balancer: i.all.balancer, Service: i.service, ID: i.id})
}

// probeWith returns the option with which a balancer tests an instance whose lease has expired.
func probeWith(dial dialFunc) lb.Option {
	return lb.WithProbe(func(ctx context.Context, i *registry.Instance) (failed bool) {
		conn, err := dial(ctx, "tcp", addressOf(i))
		if err != nil {
			return outcome.OfDial(err).Cause != outcome.LocalError
		}
		_ = conn.Close()
		return false
	})
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// dialFuncs returns the functions that a transport dials with.
// dialTLS is nil if net/http does the TLS handshake.
//
//nolint:staticcheck // Dial and DialTLS are deprecated, but net/http still uses them.
func dialFuncs(t *http.Transport) (dial, dialTLS dialFunc) {
	dial, dialTLS = t.DialContext, t.DialTLSContext
	if dial == nil && t.Dial != nil {
		dial = func(_ context.Context, network, address string) (net.Conn, error) { return t.Dial(network, address) }
	}
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	if dialTLS == nil && t.DialTLS != nil {
		dialTLS = func(_ context.Context, network, address string) (net.Conn, error) {
			return t.DialTLS(network, address)
		}
	}
	return dial, dialTLS
}

// defaultBase returns a transport like [http.DefaultTransport], but with more idle connections for
// each host: all calls to a service share a few instances.
func defaultBase() *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second}).DialContext,
		ForceAttemptHTTP2:     true,
		MaxIdleConnsPerHost:   128,
		IdleConnTimeout:       90 * time.Second,
		TLSHandshakeTimeout:   10 * time.Second,
		ExpectContinueTimeout: time.Second,
	}
}
