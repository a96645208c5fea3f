package apiclient

import (
	"context"
	"sync/atomic"

	"github.com/musterhq/muster/client/pool"
)

// usedConnection is the connection of a try. Its methods are safe for concurrent use.
//
// With HTTP/2, a second try at the same address would share it. That does not help if the
// connection is dead, or if a load balancer has led it to a node that can't help.
type usedConnection struct {
	lease atomic.Pointer[pool.Lease] // nil until the try has a connection, and with [Options.Transport]
}

type usedConnectionKey struct{}

// track returns the context for the try.
func (u *usedConnection) track(ctx context.Context) context.Context {
	return context.WithValue(ctx, usedConnectionKey{}, u)
}

// recordConnection tells the try of a request, if it asks, which connection it has got.
func recordConnection(ctx context.Context, lease pool.Lease) {
	if u, ok := ctx.Value(usedConnectionKey{}).(*usedConnection); ok {
		u.lease.Store(&lease)
	}
}

// retire keeps later requests off the connection. Those in progress continue.
func (u *usedConnection) retire() {
	if lease := u.lease.Load(); lease != nil {
		lease.Retire()
	}
}
