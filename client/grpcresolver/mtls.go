package grpcresolver

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// CallerOf returns the name of the calling service, for use in a gRPC handler. It returns "" for
// health checks and for callers that have no mTLS identity. The gRPC server must use a listener
// created by the SDK's Client.Listener method.
func CallerOf(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		return mtls.CallerAt(p.LocalAddr)
	}
	return ""
}

type mutualTLSKey struct{}

// mutualTLS is an attribute of the address of an instance with an identity. If it changes, gRPC
// moves to a new connection, and lets the calls on the old one finish.
type mutualTLS struct {
	id         *mtls.Identity
	service    string
	generation int
	// Without it, a caller that is allowed again would wait for gRPC's backoff, which grows to two
	// minutes.
	refused bool
}

// mutualTLS returns the attribute for now. The caller must hold r.mu.
func (r *serviceResolver) mutualTLS() mutualTLS {
	id := mtls.IdentityOf(r.source)
	return mutualTLS{id, r.service, id.Generation(), r.policy.AccessRules().Refuses(id.Name())}
}

func hasIdentity(i *registry.Instance) bool { return i.Identity }

// awaitFirstCertificate waits for the result of the first request for a certificate, if instances
// need one. gRPC connects as soon as it knows an address.
func (r *serviceResolver) awaitFirstCertificate(ctx context.Context, instances roster.List) {
	id := mtls.IdentityOf(r.source)
	lacksCertificate := id != nil && id.State().Certificate == nil
	if lacksCertificate && slices.ContainsFunc(instances, hasIdentity) {
		_ = id.Await(ctx) // Calls get the error from [serviceResolver.connectable].
	}
}

// connectable leaves out the instances with an identity until the caller has had a certificate. A
// certificate that expires later removes none, because their connections still work.
func (r *serviceResolver) connectable(instances roster.List) (roster.List, error) {
	id := mtls.IdentityOf(r.source)
	sendsPlainText := id == nil && r.isInsecure
	if sendsPlainText && r.policy.AccessRules().Enforced() {
		// The listeners would only close the connections, which tells the caller nothing.
		return nil, mtls.Refusal("", r.service)
	}
	if id == nil {
		return instances, nil
	}
	state := id.State()
	if state.Certificate != nil {
		return instances, nil
	}
	plain := slices.DeleteFunc(slices.Clone(instances), hasIdentity)
	if len(plain) == 0 {
		return nil, fmt.Errorf("identity %s: %w: %w", id.Name(), mtls.ErrNoCertificate, state.Err)
	}
	return plain, nil
}

// followIdentity updates the addresses after each renewal, until ctx ends.
func (r *serviceResolver) followIdentity(ctx context.Context) {
	id := mtls.IdentityOf(r.source)
	if id == nil {
		return
	}
	for range id.Certificates(ctx) {
		r.mu.Lock()
		known := len(r.instances) > 0
		r.mu.Unlock()
		if known {
			r.update()
		}
	}
}

// isInsecure reports whether a client has no TLS of its own. Its own dialer might add some.
func isInsecure(o resolver.BuildOptions) bool {
	hasInsecureCredentials := o.DialCreds != nil && o.DialCreds.Info().SecurityProtocol == "insecure"
	return hasInsecureCredentials && o.Dialer == nil
}
