package http

import (
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
)

func (h *handler) getRollout(w *response, r *nethttp.Request) error {
	service, err := pathService(r)
	if err != nil {
		return err
	}
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return w.respond(view.Rollout(r.Context(), service))
}

func (h *handler) startRollout(w *response, r *nethttp.Request) error {
	service, key, err := parseServiceChange(r)
	if err != nil {
		return err
	}
	var body api.RolloutRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}

	start := fsm.StartRollout{Key: key, Service: service, Version: body.Version, Settings: body.RolloutSettings}
	rollout, index, err := h.node.StartRollout(r.Context(), w.caller, start)
	w.setIndexOfChange(index, err)
	return w.respond(rollout, err)
}

func (h *handler) abortRollout(w *response, r *nethttp.Request) error {
	service, key, err := parseServiceChange(r)
	if err != nil {
		return err
	}
	p := newParams(r)
	id, _ := p.index(api.ParamID)
	drain := p.drain()
	if err := p.err(); err != nil {
		return err
	}

	abort := fsm.AbortRollout{Key: key, Service: service, ID: id}
	rollout, index, err := h.node.AbortRollout(r.Context(), w.caller, abort, drain)
	w.setIndexOfChange(index, err)
	return w.respond(rollout, err)
}

// parseServiceChange returns the service and the idempotency key of a request.
func parseServiceChange(r *nethttp.Request) (service, key string, err error) {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch); err != nil {
		return "", "", err
	}
	if service, err = pathService(r); err != nil {
		return "", "", err
	}
	key, err = idempotencyKey(r)
	return service, key, err
}
