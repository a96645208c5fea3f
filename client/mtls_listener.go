package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
)

// rulesRetryDelay is the delay before a listener asks again for room on a stream that was full.
const rulesRetryDelay = 10 * time.Second

// Listener returns a listener that accepts mutual TLS as [Config.Identity], and follows the access
// rules of that service. Serve HTTP, gRPC or another protocol on it, without TLS. Closing it
// closes l. Without an identity, Listener returns l.
//
// It also accepts plain connections, unless the rules are enforced or [Config.RefusePlain] is set.
// The first byte of the caller tells the two apart. So a server that speaks first, or that has TLS of
// its own, gets no plain callers.
//
// The listener accepts nothing while it lacks its certificate or its rules. If the rules change, it
// closes the connections that they refuse. After [Client.Close], it keeps its last rules.
//
// From this call on, the instances of the service that the client registers have
// [registry.Instance.Identity], also earlier ones. They are registered only when the listener
// works, and get no heartbeats while its certificate is expired.
//
// The connections are not of the type [net.TCPConn], and the local address of one with TLS is not a
// [net.TCPAddr]; see [CallerAt].
func (c *Client) Listener(l net.Listener) net.Listener {
	id := c.identity
	if id == nil {
		return l
	}
	server := mtls.NewServer(id, mtls.ServerConfig{
		RefusePlain: c.config.RefusePlain,
		NewCaller:   c.counter.ReportSoon,
		Logger:      c.config.Logger,
	})
	if c.registrations.listener.CompareAndSwap(nil, server) {
		c.registrations.wakeAll()
		c.cache.mu.Lock() // so that no goroutine starts after Close has begun to wait
		defer c.cache.mu.Unlock()
		if c.ctx.Err() == nil {
			c.running.Go(func() { c.followRules(c.ctx, server) })
			c.running.Go(func() { server.FollowCAs(c.ctx) })
		}
	}
	return c.registrations.listener.Load().Listen(l)
}

// CallerOf returns the service that has sent a request to a [Client.Listener], as its certificate
// proves. It returns "" for a caller without an identity, and for a health check.
func CallerOf(r *http.Request) string {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return CallerAt(local)
}

// CallerAt is like [CallerOf] for other protocols. It takes the result of [net.Conn.LocalAddr].
func CallerAt(local net.Addr) string { return mtls.CallerAt(local) }

// followRules passes the access rules to the listeners until ctx ends.
// A change is acknowledged when it has taken effect.
func (c *Client) followRules(ctx context.Context, server *mtls.Server) {
	for ctx.Err() == nil {
		for snapshot, err := range c.Watch(ctx, c.config.Identity) {
			switch {
			case err == nil:
				server.SetRules(snapshot.Policy.AccessRules())
			case errors.Is(err, ErrForbidden), errors.Is(err, ErrTooLarge), errors.Is(err, ErrTooMany):
				c.config.Logger.ErrorContext(ctx, "the listener can't follow the access rules of its service",
					"service", c.config.Identity, "error", err)
			}
		}
		concurrent.Sleep(ctx, rulesRetryDelay)
	}
}

// listenerOf returns the listener of a service, or nil if it has none.
func (g *registrations) listenerOf(service string) *mtls.Server {
	if service != g.identity {
		return nil
	}
	return g.listener.Load()
}

// listenerReports returns a request for each instance that has a listener.
func (g *registrations) listenerReports() (calls []apiclient.Call[api.HeartbeatResponse]) {
	server := g.listener.Load()
	if server == nil {
		return nil
	}
	report := server.Report()
	g.mu.Lock()
	defer g.mu.Unlock()
	for name, o := range g.owners {
		r := o.inbox.latest
		isRegistered := !r.status.LastHeartbeat.IsZero() && !r.closed
		usesListener := name.Service == report.Service && r.instance.Identity
		if isRegistered && usesListener {
			report.ID = name.ID
			report.RegistrationID = g.id
			calls = append(calls, apiclient.ReportListener(report))
		}
	}
	return calls
}
