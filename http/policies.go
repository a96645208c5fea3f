package http

import (
	"cmp"
	"context"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
)

func (h *handler) listPolicies(w *response, r *nethttp.Request) error {
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return h.computeResponse(w, r, func(context.Context) (any, error) { return view.Policies(), nil })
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
func (h *handler) changePolicy(w *response, r *nethttp.Request, change fsm.PolicyChange) (api.PolicyResponse, uint64, error) {
	var bodyErr error
	if !change.Delete {
		bodyErr = h.decodeBody(w, r, &change.Policy)
		change.Policy = change.Policy.Normalize()
	}
	p := newParams(r)
	drain := p.drain()
	service, pathErr := pathService(r)
	condition, conditionErr := precondition(r)
	key, keyErr := idempotencyKey(r)
	if err := cmp.Or(pathErr, p.err(), conditionErr, keyErr, bodyErr, setFromPath("service", &change.Policy.Service, service)); err != nil {
		return api.PolicyResponse{}, 0, err
	}
	change.If, change.Key = condition, key
	changed, index, err := h.node.ChangePolicy(r.Context(), w.caller, change, drain)
	if index = cmp.Or(index, fault.IndexOf(err)); index > 0 {
		w.setIndex(index)
	}
	return changed, index, err
}

// policyTries returns the tries under one policy, for a rollout.
func (h *handler) policyTries(w *response, r *nethttp.Request) error {
	p := newParams(r)
	policy, _ := p.index(api.ParamPolicy)
	service, err := pathService(r)
	if err := cmp.Or(err, p.err()); err != nil {
		return err
	}
	if policy == 0 {
		return invalid(api.ParamPolicy, "must be the modify_index of a policy")
	}
	counters, err := h.node.TryCounters(r.Context(), w.caller, service, policy) // waits for other nodes, so it runs outside the limit cpu
	return h.computeResponse(w, r, func(context.Context) (any, error) { return counters, err })
}
