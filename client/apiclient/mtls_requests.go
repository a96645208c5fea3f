package apiclient

import (
	"context"
	"errors"
	"net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
)

// RequestCertificate has a node sign a certificate request.
// If that node has no CA for services, it asks each of the others.
func RequestCertificate(ctx context.Context, c *Client, body api.CertificateRequest) (auth.IssuedCertificate, error) {
	r := request{
		method:     http.MethodPost,
		path:       api.PathCertificates,
		body:       body,
		idempotent: true,
		timeout:    localTimeout,
		hedgeDelay: localHedgeDelay,
	}
	response, err := Do(ctx, c, Call[auth.IssuedCertificate]{r})
	if errors.Is(err, fault.ErrConflict) {
		for _, node := range c.nodesFor(r) {
			if response, err := send[auth.IssuedCertificate](ctx, c, node.url, r); err == nil {
				return response.Body, nil
			}
		}
	}
	return response.Body, err
}

// ReportListener sends the callers of an instance.
func ReportListener(report api.ListenerReport) Call[api.HeartbeatResponse] {
	call := ReportCalls()
	call.body = api.HeartbeatRequest{Listener: &report}
	call.idempotent = true
	return call
}

// GetAccess returns the access rules of a service, and who has connected to it.
// Only Linearizable in the query applies.
func GetAccess(service string, q Query) Call[api.ServiceAccess] {
	return Call[api.ServiceAccess]{Query{Linearizable: q.Linearizable}.read(api.PathService(service) + "/access")}
}
