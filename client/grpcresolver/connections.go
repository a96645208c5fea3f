package grpcresolver

import (
	"context"
	"net"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/mtls"
)

// NewSubConn puts the watchdog and mutual TLS beneath the credentials of the application. A dial
// option could do that too, but an application that leaves it out or has a dialer of its own would
// then send plain text.
//
//nolint:staticcheck // CredsBundle is deprecated, but its replacement needs special credentials in the application.
func (b *clientBalancer) NewSubConn(
	addresses []resolver.Address, o balancer.NewSubConnOptions,
) (balancer.SubConn, error) {
	bundle := connectionBundle{transport: connectionCredentials{b.options.DialCreds, b, addresses[0]}}
	if own := b.options.CredsBundle; own != nil {
		bundle.transport.TransportCredentials = own.TransportCredentials()
		bundle.perRPC = own.PerRPCCredentials()
	}
	o.CredsBundle = bundle
	return b.ClientConn.NewSubConn(addresses, o)
}

// connectionBundle implements [credentials.Bundle].
type connectionBundle struct {
	transport connectionCredentials
	perRPC    credentials.PerRPCCredentials // can be nil
}

func (b connectionBundle) TransportCredentials() credentials.TransportCredentials { return b.transport }
func (b connectionBundle) PerRPCCredentials() credentials.PerRPCCredentials       { return b.perRPC }
func (b connectionBundle) NewWithMode(string) (credentials.Bundle, error)         { return b, nil }

// connectionCredentials prepare a connection before the handshake of other credentials.
type connectionCredentials struct {
	credentials.TransportCredentials
	balancer *clientBalancer
	address  resolver.Address
}

func (c connectionCredentials) ClientHandshake(
	ctx context.Context, authority string, conn net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	c.balancer.watch(conn, processAt(c.address).id)
	if m, ok := c.address.Attributes.Value(mutualTLSKey{}).(mutualTLS); ok {
		secure, err := m.id.Secure(ctx, conn, m.service, mtls.HTTP2)
		if err != nil {
			return nil, nil, err
		}
		conn = secure
	}
	return c.TransportCredentials.ClientHandshake(ctx, authority, conn)
}

func (c connectionCredentials) Clone() credentials.TransportCredentials {
	c.TransportCredentials = c.TransportCredentials.Clone()
	return c
}

// watch ends a connection if the machine of its instance is gone.
func (b *clientBalancer) watch(conn net.Conn, id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.resolver.watchdog.Watch(conn, deadpeer.Instance{Balancer: b.lb, Service: b.resolver.service, ID: id})
}
