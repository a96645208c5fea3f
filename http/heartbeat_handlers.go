package http

import (
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// heartbeat renews the lease of the instance in the path. The body may be empty.
func (h *handler) heartbeat(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	var body struct {
		RegistrationID string `json:"registration_id"`
	}
	if err := h.decodeOptionalBody(w, r, &body); err != nil {
		return err
	}

	heartbeat := api.Heartbeat{Service: service, ID: id, RegistrationID: body.RegistrationID}
	return w.noContent(h.node.HeartbeatOne(r.Context(), w.caller, heartbeat))
}

func (h *handler) heartbeats(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.HeartbeatRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}

	for n, report := range body.Calls {
		body.Calls[n].From = registry.FoldName(report.From)
		body.Calls[n].To = registry.FoldName(report.To)
	}
	return w.respond(h.node.Heartbeat(r.Context(), w.caller, body))
}
