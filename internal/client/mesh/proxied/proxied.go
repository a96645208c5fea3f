// Package proxied passes per-call metadata between the Muster proxy and the mesh package, using the
// request context. Applications do not need this package.
package proxied

import (
	"context"
	"net"

	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/registry"
)

// Call marks a call as one that a proxy makes for its caller. For the mesh, that means:
//
//   - A request that can't be sent again, such as a POST, gets only a [pool.Recent] connection. The
//     instance may be closing an older one.
//   - A request body with GetBody is in memory, and has the declared length.
//   - The request is not hedged, because it may be a long poll.
//   - The deadline of the caller is unknown. So a late cancellation is reported as a timeout if the
//     instance has responded to nothing in the meantime.
type Call struct {
	// NewConn speaks HTTP on a new connection to an instance. If it is nil, net/http does. All calls
	// of a transport must have the same function, because they share the connections. If it returns an
	// error, it must have closed the connection, and the dial counts as failed.
	NewConn func(context.Context, net.Conn) (pool.Conn, error)

	// Untrusted marks a request from outside the mesh; see lb.Query. The mesh also deletes the pin
	// header from the request, because only it knows which policy applies to the call.
	Untrusted bool

	// The mesh sets these before RoundTrip returns.
	Tries    int
	Instance *registry.Instance // that has responded, or nil; do not change it
}

type key struct{}

// NewContext returns a context for the request of a call.
func NewContext(ctx context.Context, c *Call) context.Context {
	return context.WithValue(ctx, key{}, c)
}

// FromContext returns the call of a context, or nil.
func FromContext(ctx context.Context) *Call {
	c, _ := ctx.Value(key{}).(*Call)
	return c
}
