package http

import (
	"context"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
)

func (h *handler) issueCertificate(w *response, r *nethttp.Request) error {
	var body api.CertificateRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}
	return w.respond(h.node.IssueCertificate(r.Context(), w.caller, body))
}

func (h *handler) serviceAccess(w *response, r *nethttp.Request) error {
	service, err := pathService(r)
	if err != nil {
		return err
	}
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}

	// ServiceAccess waits for other nodes, so it runs outside the CPU limit of computeResponse.
	access, err := h.node.ServiceAccess(r.Context(), w.caller, view, service)
	return h.computeResponse(w, r, func(context.Context) (any, error) { return access, err })
}
