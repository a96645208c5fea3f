package http

import (
	"context"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
)

// show returns a handler that responds with the result of a method of the node.
func show[T any](method func(context.Context, node.Caller) (T, error)) handlerFunc {
	return noParams(func(w *response, r *nethttp.Request) error {
		return w.respond(method(r.Context(), w.caller))
	})
}

// showOfNode is like [show], for a method that describes one node.
// The query parameter "node" names that node.
func showOfNode[T any](method func(context.Context, node.Caller, string) (T, error)) handlerFunc {
	return func(w *response, r *nethttp.Request) error {
		p := newParams(r)
		name, _ := p.text(api.ParamNode)
		if err := p.err(); err != nil {
			return err
		}
		return w.respond(method(r.Context(), w.caller, name))
	}
}

func (h *handler) cluster(w *response, r *nethttp.Request) error {
	p := newParams(r)
	onlyAddresses := p.flag(api.ParamAddresses)
	if err := p.err(); err != nil {
		return err
	}
	if onlyAddresses {
		return w.respond(h.node.Addresses(r.Context(), w.caller))
	}
	return w.respond(h.node.Cluster(r.Context(), w.caller))
}

// clusterEvents returns what happened to the cluster.
// It reads the state of this node, even without a leader.
func (h *handler) clusterEvents(w *response, r *nethttp.Request) error {
	p := newParams(r)
	since, until := p.period()
	limit := p.limit()
	if err := p.err(); err != nil {
		return err
	}
	events, err := h.node.ClusterEvents(r.Context(), w.caller, since, until, limit)
	return w.respond(api.ClusterEventList{Events: events}, err)
}

func (h *handler) initCluster(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.InitClusterRequest
	if err := h.decodeOptionalBody(w, r, &body); err != nil {
		return err
	}

	formed, err := h.node.InitCluster(r.Context(), w.caller, body.Force)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusCreated, formed)
}

// transfer transfers leadership to the node in the body, or to any node if the body is empty.
func (h *handler) transfer(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.TransferRequest
	if err := h.decodeOptionalBody(w, r, &body); err != nil {
		return err
	}

	leader, err := h.node.TransferLeadership(r.Context(), w.caller, body.To)
	return w.respond(api.TransferResponse{Leader: leader}, err)
}

func (h *handler) removeNode(w *response, r *nethttp.Request) error {
	p := newParams(r)
	force := p.flag(api.ParamForce)
	if err := p.err(); err != nil {
		return err
	}
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	name, err := pathName(r, "id")
	if err != nil {
		return err
	}
	return w.respond(h.node.RemoveNode(r.Context(), w.caller, name, force))
}
