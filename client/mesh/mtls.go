package mesh

import (
	"context"
	"net"
	"net/http"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
)

// ErrRefused indicates that the service's access rules deny this caller. The request was not sent,
// and the denial does not count against any circuit breaker.
var ErrRefused = mtls.ErrRefused

// maxRefusedTries limits the tries of a call that is refused.
// One instance may have older rules, but each try costs a handshake.
const maxRefusedTries = 3

// withMutualTLS returns a function that dials and then does the handshake.
func (i *instance) withMutualTLS(dial dialFunc) dialFunc {
	inner := mtls.HTTP1
	if isOnlyUnencryptedHTTP2(i.all.base.Protocols) {
		inner = mtls.HTTP2
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		connect := func() (net.Conn, error) { return dial(ctx, network, address) }
		conn, err := i.all.identity.Dial(ctx, connect, i.service, inner)
		if err != nil {
			return nil, err
		}
		return conn, nil
	}
}

func isOnlyUnencryptedHTTP2(protocols *http.Protocols) bool {
	if protocols == nil {
		return false
	}
	return protocols.UnencryptedHTTP2() && !protocols.HTTP1()
}

// refuseIfPlain returns an [ErrRefused] if a request would go in plain text to a service that
// accepts none. The listener would only close the connection, which tells the caller nothing.
func (c *call) refuseIfPlain(picked *lb.Call) error {
	isPlain := c.transport.instances.identity == nil && c.req.URL.Scheme == "http"
	if isPlain && picked.Policy().AccessRules().Enforced() {
		picked.Done(lb.Outcome{Result: lb.Neutral})
		return mtls.Refusal("", c.service.name)
	}
	return nil
}

// mayNeedIdentity reports whether a try has failed as it does at a listener that refuses plain text.
func (c *call) mayNeedIdentity(t *try) bool {
	onlyInstanceHasIdentity := t.instance.hasIdentity && c.transport.instances.identity == nil
	return onlyInstanceHasIdentity && t.outcome.Cause == outcome.ConnectionBroken
}
