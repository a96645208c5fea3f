package http

import (
	nethttp "net/http"

	"github.com/musterhq/muster/internal/api"
)

// refuseHealthCheck answers a request that a health check has sent, and reports whether it did. Clients choose the address, method
// and path of a check, and a node can't know all addresses that lead to the API.
func (h *handler) refuseHealthCheck(w *response, r *nethttp.Request) bool {
	if r.Header[api.HeaderCheck] == nil {
		return false
	}
	h.writeError(w, r, api.NewProblem(api.CodeForbidden, "health checks must not call the API of Muster; use a check of type tcp"))
	return true
}
