package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
)

// rulesRetryDelay is the delay before a listener asks again for room on a stream that was full.
const rulesRetryDelay = 10 * time.Second

// Listener wraps l in a listener that terminates mTLS for the service named by [Config.Identity].
// The listener presents the service's certificate and applies the service's access rules, which
// specify who may call it. It handles encryption itself, so the server on top of it (HTTP, gRPC or
// any other protocol) needs no TLS configuration. Closing the listener closes l. If Config.Identity
// is not set, Listener returns l unchanged.
//
// The listener also accepts plaintext connections, unless [Config.RejectPlaintext] is set or the
// access rules are enforced. It detects mTLS from the first byte that the caller sends, so callers
// without mTLS cannot connect in two cases:
//
//   - The protocol requires the server to send data first, as MySQL and SMTP do.
//   - The server adds its own layer of TLS.
//
// No connections are accepted until the certificate and the access rules have been loaded. When the
// rules change, the listener closes any connections that are no longer allowed. After
// [Client.Close], the last known rules stay in effect.
//
// Calling Listener also changes how this client registers instances of the service:
//
//   - The client sets [registry.Instance.Identity], even on instances that are already registered.
//   - Registration waits until the listener is ready.
//   - Heartbeats are suspended if the certificate expires, and resume once it is renewed.
//
// Accepted connections are not of type [net.TCPConn]. The local address of a TLS connection is not
// a [net.TCPAddr], because it also carries the caller's identity; see [CallerAt].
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

// CallerOf returns the name of the service that sent r. The name comes from the caller's verified
// certificate, so r must have been received through a [Client.Listener]. CallerOf returns "" for
// health checks and for callers without a certificate.
func CallerOf(r *http.Request) string {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return CallerAt(local)
}

// CallerAt is like [CallerOf], but for servers that do not use HTTP. It returns the name of the
// service that opened a connection to a [Client.Listener].
//
// The argument must be the result of conn.LocalAddr, not conn.RemoteAddr. For connections accepted
// by the listener, that [net.Addr] also carries the caller's identity.
func CallerAt(local net.Addr) string { return mtls.CallerAt(local) }

// followRules passes the access rules to the listeners until ctx ends.
// A change is acknowledged when it has taken effect.
func (c *Client) followRules(ctx context.Context, server *mtls.Server) {
	for ctx.Err() == nil {
		for snapshot, err := range c.watchShared(ctx, c.config.Identity) {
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
