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

// Listener wraps l in a listener that terminates mTLS. It presents the certificate of the service
// named by [Config.Identity] and applies that service's access rules. Serve HTTP, gRPC or any other
// protocol on it without adding TLS. Closing the returned listener closes l. If the client has no
// identity, Listener returns l unchanged.
//
// The listener also accepts plaintext connections, unless the rules are enforced or
// [Config.RejectPlaintext] is set. It tells plaintext from mTLS by the first byte that the caller
// sends. As a result, callers without mTLS cannot connect if the server sends the first message or
// uses its own TLS.
//
// The listener accepts no connections until it has both its certificate and the access rules. When
// the rules change, it closes any connections that are no longer allowed. After [Client.Close], it
// keeps applying the last known rules.
//
// Calling Listener also affects the instances of that service that the client registers, including
// those registered earlier. The client sets [registry.Instance.Identity] on them, registers them
// only when the listener is ready, and suspends their heartbeats while the certificate is expired.
//
// Accepted connections are not of type [net.TCPConn], and the local address of a TLS connection is
// not a [net.TCPAddr]; see [CallerAt].
func (c *Client) Listener(l net.Listener) net.Listener {
	id := c.identity
	if id == nil {
		return l
	}
	server := mtls.NewServer(id, mtls.ServerConfig{
		RejectPlaintext: c.config.RejectPlaintext,
		NewCaller:       c.counter.ReportSoon,
		Logger:          c.config.Logger,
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

// CallerOf returns the name of the service that sent r to a [Client.Listener], as authenticated by
// its certificate. It returns "" for callers without an identity and for health checks.
func CallerOf(r *http.Request) string {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return CallerAt(local)
}

// CallerAt is like [CallerOf], but for protocols other than HTTP. Pass it the result of
// [net.Conn.LocalAddr] for the accepted connection.
func CallerAt(local net.Addr) string { return mtls.CallerAt(local) }

// followRules passes the access rules to the listeners until ctx ends.
// A change is acknowledged when it has taken effect.
func (c *Client) followRules(ctx context.Context, server *mtls.Server) {
	for ctx.Err() == nil {
		for snapshot, err := range c.Watch(ctx, c.config.Identity) {
			switch {
			case err == nil:
				server.SetRules(snapshot.Policy.AccessRules())
			case errors.Is(err, ErrForbidden), errors.Is(err, ErrTooLarge), errors.Is(err, ErrTooManyServices):
				c.config.Logger.ErrorContext(ctx, "failed to watch access rules for listener",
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
