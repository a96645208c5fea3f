package http

import (
	nethttp "net/http"

	"github.com/musterhq/muster/internal/api"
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
	if r.ContentLength != 0 {
		if err := decodeBody(r, &body); err != nil {
			return err
		}
	}
	heartbeat := api.Heartbeat{Service: service, ID: id, RegistrationID: body.RegistrationID}
	return w.noContent(h.node.HeartbeatOne(r.Context(), callerOf(r), heartbeat))
}

// heartbeats renews the leases of many instances.
func (h *handler) heartbeats(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.HeartbeatRequest
	if err := decodeBody(r, &body); err != nil {
		return err
	}
	result, err := h.node.Heartbeat(r.Context(), callerOf(r), body)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, result)
}
