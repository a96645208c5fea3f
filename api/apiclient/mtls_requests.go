package apiclient

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
)

// RequestCertificate gets a certificate for a service, with a new key. If a node has no CA for
// services, or its certificate is not valid on this machine, it asks the next node. If none can help,
// the error is that of the first.
func RequestCertificate(ctx context.Context, c *Client, service string) (*auth.ServiceCertificate, error) {
	key, err := auth.NewCertificateRequest()
	if err != nil {
		return nil, err
	}
	call := untyped(Call[auth.IssuedCertificate]{request{
		method:     http.MethodPost,
		path:       api.PathCertificates,
		body:       api.CertificateRequest{Service: service, CSR: key.CSR},
		idempotent: true,
		timeout:    localTimeout,
		hedgeDelay: localHedgeDelay,
	}})
	var failures []error
	for nodes := c.nodesFor(call); len(nodes) > 0; {
		response, node, err := sendToNodes(ctx, c, call, slices.Clone(nodes))
		if err != nil && !errors.Is(err, fault.ErrConflict) {
			failures = append(failures, err)
			break
		}
		concurrent.Notify(c.refresher.used) // The client may not know the other nodes yet.
		if err == nil {
			certificate, invalid := key.Complete(response.Body.(auth.IssuedCertificate))
			if invalid == nil {
				return certificate, nil
			}
			err = fmt.Errorf("node %s issued an invalid certificate: %w; "+
				"check for clock skew between this machine and the nodes", node.url, invalid)
		}
		failures = append(failures, err)
		nodes = slices.DeleteFunc(nodes, func(n *endpoint) bool { return n == node })
	}
	// Behind a load balancer, only a new connection leads to another node.
	if c.endpoints.mayBeBalancer() && is[x509.CertificateInvalidError](failures[0]) {
		c.http.CloseIdleConnections()
	}
	return nil, failures[0]
}

// ReportListener sends the callers of an instance.
func ReportListener(report api.ListenerReport) Call[api.HeartbeatResponse] {
	call := ReportCalls()
	call.request.body = api.HeartbeatRequest{Listener: &report}
	call.request.idempotent = true
	return call
}

// GetAccess returns the access rules of a service, and who has connected to it.
// Only Linearizable in the query applies.
func GetAccess(service string, q Query) Call[api.ServiceAccess] {
	return Call[api.ServiceAccess]{Query{Linearizable: q.Linearizable}.read(api.PathService(service) + "/access")}
}
