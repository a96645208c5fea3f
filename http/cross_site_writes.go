package http

import (
	"fmt"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
)

// headerDashboard marks the writes of the dashboard. A browser lets a page of another site send
// such a header only if the server allows it in a CORS preflight, and a node never does.
const headerDashboard = "Muster-Dashboard"

// checkOrigin refuses writes that a page of another site sends through a browser.
//
// Over plain HTTP, browsers send no Sec-Fetch-Site, and net/http compares Origin with Host. That
// would refuse the dashboard behind a proxy that replaces Host, as nginx and Apache do by default.
func (h *handler) checkOrigin(r *nethttp.Request) error {
	const rule = "write requests from a browser must come from a page served by this node"
	switch {
	case h.origins.Check(r) == nil:
		return nil
	case r.Header.Get("Sec-Fetch-Site") != "":
		return api.NewProblem(api.CodeForbidden, "cross-site request rejected: "+rule)
	case r.Header.Get(headerDashboard) != "":
		return nil
	default:
		return api.NewProblem(api.CodeForbidden, fmt.Sprintf(
			"Origin %q does not match Host %q: %s; a proxy in front of the node must forward the Host header, "+
				"including the port",
			r.Header.Get("Origin"), r.Host, rule))
	}
}
