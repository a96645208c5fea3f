package mesh

import (
	"context"
	"errors"
	"net"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
)

// ErrRefused means that the access rules of the service do not allow this caller.
// Nothing was sent, and no circuit breaker counts it.
var ErrRefused = mtls.ErrRefused

// maxRefusedTries limits the tries of a call that is refused.
// One instance may have older rules, but each try costs a handshake.
const maxRefusedTries = 3

// isIdentityError reports whether a dial has failed because of who the caller is.
// That says nothing about the instance.
func isIdentityError(err error) bool {
	return errors.Is(err, ErrRefused) || errors.Is(err, mtls.ErrNoCertificate)
}

// secure makes all connections of a new pool use mutual TLS. An https URL adds its own TLS on top.
func (p *pool) secure(id *mtls.Identity, service string, dial dialFunc) dialFunc {
	p.transport.DialTLSContext = nil
	p.transport.DialTLS = nil //nolint:staticcheck // net/http still uses DialTLS.
	inner := mtls.HTTP1
	if p.isHTTP2(nil) {
		inner = mtls.HTTP2
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		raw, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		wrap := func(c net.Conn) net.Conn { return c }
		if wrapper, ok := raw.(mtls.Wrapper); ok {
			raw, wrap = wrapper.Unwrap()
		}
		conn, err := id.Secure(ctx, raw, service, inner)
		if err != nil {
			return nil, err
		}
		return wrap(conn), nil
	}
}

// refuseIfPlain returns an [ErrRefused] if a request would go in plain text to a service that
// accepts none. The listener would only close the connection, which tells the caller nothing.
func (c *call) refuseIfPlain(picked *lb.Call) error {
	if c.transport.pools.identity == nil && c.req.URL.Scheme == "http" && picked.Policy().AccessRules().Enforced() {
		picked.Done(lb.Outcome{Result: lb.Neutral})
		return mtls.Refusal("", c.service.name)
	}
	return nil
}

// secureConn is like a [serviceConn] with mutual TLS.
type secureConn struct {
	*mtls.Conn
	done func()
}

// Close closes the connection and tells the balancer.
func (c *secureConn) Close() error {
	c.done()
	return c.Conn.Close()
}
