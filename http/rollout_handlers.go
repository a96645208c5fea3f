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
	p := newParams(r)
	version, _ := p.text(api.ParamVersion)
	view, err := h.read(w, r, p)
	if err != nil {
		return err
	}
	return w.respond(view.Rollout(r.Context(), service, version))
}

// changeRollout returns the handler of an action.
func (h *handler) changeRollout(action api.RolloutAction) handlerFunc {
	return func(w *response, r *nethttp.Request) error {
		service, key, err := parseServiceChange(r)
		if err != nil {
			return err
		}
		p := newParams(r)
		drain := p.drain()
		if err := p.err(); err != nil {
			return err
		}
		var body api.RolloutRequest
		if err := h.decodeBody(w, r, &body); err != nil {
			return err
		}

		change := fsm.RolloutChange{Key: key, Service: service, Version: body.Version, Action: action}
		response, err := h.node.ChangeRollout(r.Context(), w.caller, change, drain)
		w.setIndexOfChange(response.Index, err)
		return w.respond(response, err)
	}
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
