package http

import (
	"fmt"
	nethttp "net/http"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/allowedhost"
)

// headerDashboard marks the writes of the dashboard. A browser lets a page of another site send such a header only if
// the server allows it in a CORS preflight, and a node never does.
const headerDashboard = "Muster-Dashboard"

// checkOrigin refuses writes that a page of another site sends through a browser.
//
// Over plain HTTP, browsers send no Sec-Fetch-Site, and net/http compares Origin with Host. That would refuse the
// dashboard behind a proxy that replaces Host, as nginx and Apache do by default.
func (h *handler) checkOrigin(r *nethttp.Request) error {
	const rule = "browsers may write only from pages of this node"
	switch {
	case h.origins.Check(r) == nil:
		return nil
	case r.Header.Get("Sec-Fetch-Site") != "":
		return api.NewProblem(api.CodeForbidden, "a page of another site sent the request: "+rule)
	case r.Header.Get(headerDashboard) != "":
		return nil
	default:
		return api.NewProblem(api.CodeForbidden, fmt.Sprintf(
			"Origin %q does not match Host %q: %s; "+
				"a proxy in front of the node must pass on the header Host, with its port",
			r.Header.Get("Origin"), r.Host, rule))
	}
}

// checkSender refuses requests of health checks, and of web pages that use DNS rebinding. A health check is recognized
// by its header. Blocking the addresses of the API would not be enough: clients choose the address, method and path of
// a check, and a node can't know all addresses that lead to the API.
func (h *handler) checkSender(r *nethttp.Request) error {
	if r.Header[api.HeaderCheck] != nil {
		return api.NewProblem(api.CodeForbidden,
			"health checks must not call the API of Muster; use a check of type tcp")
	}
	err := allowedhost.Check(r, h.config.AllowedHosts)
	if err != nil && !strings.EqualFold(r.Host, h.config.Advertised) {
		return api.NewProblem(api.CodeForbidden, err.Error())
	}
	return nil
}
