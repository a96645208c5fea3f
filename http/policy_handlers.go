package http

import (
	"context"
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
)

func (h *handler) listPolicies(w *response, r *nethttp.Request) error {
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return w.shareList(r, view, w.encoder(func(context.Context) (any, error) { return view.Policies(), nil }))
}

func (h *handler) getPolicy(w *response, r *nethttp.Request) error {
	service, err := pathService(r)
	if err != nil {
		return err
	}
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return w.respond(view.Policy(service))
}

func (h *handler) putPolicy(w *response, r *nethttp.Request) error {
	changed, _, err := h.changePolicy(w, r, fsm.PolicyChange{})
	return w.respond(changed, err)
}

func (h *handler) deletePolicy(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, ifNoneMatch); err != nil {
		return err
	}
	changed, index, err := h.changePolicy(w, r, fsm.PolicyChange{Delete: true})
	return w.respond(api.DeregisterResponse{Index: index, DrainResult: changed.DrainResult}, err)
}

// changePolicy completes a change from the request, and commits it.
func (h *handler) changePolicy(
	w *response, r *nethttp.Request, change fsm.PolicyChange,
) (api.PolicyResponse, uint64, error) {
	drain, err := h.parsePolicyChange(w, r, &change)
	if err != nil {
		return api.PolicyResponse{}, 0, err
	}

	changed, index, err := h.node.ChangePolicy(r.Context(), w.caller, change, drain)
	w.setIndexOfChange(index, err)
	return changed, index, err
}

// setIndexOfChange sets the index at which a change was applied or refused, if there is one.
func (w *response) setIndexOfChange(index uint64, err error) {
	if index == 0 {
		index = fault.IndexOf(err)
	}
	if index > 0 {
		w.setIndex(index)
	}
}

// parsePolicyChange sets the fields of a change that come from the request.
// It returns the time for the drain.
func (h *handler) parsePolicyChange(w *response, r *nethttp.Request, change *fsm.PolicyChange) (time.Duration, error) {
	service, err := pathService(r)
	if err != nil {
		return 0, err
	}
	p := newParams(r)
	drain := p.drain()
	if err := p.err(); err != nil {
		return 0, err
	}
	if change.If, err = precondition(r); err != nil {
		return 0, err
	}
	if change.Key, err = idempotencyKey(r); err != nil {
		return 0, err
	}

	if !change.Delete {
		if err := h.decodeBody(w, r, &change.Policy); err != nil {
			return 0, err
		}
		change.Policy = change.Policy.Normalize()
	}
	return drain, setFromPath("service", &change.Policy.Service, service)
}
