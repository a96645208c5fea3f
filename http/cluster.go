package http

import (
	"cmp"
	"context"
	"fmt"
	nethttp "net/http"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// cluster describes all nodes.
func (h *handler) cluster(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	w.extendDeadline(queryTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	cluster, err := h.node.Cluster(ctx)
	if err != nil {
		return err
	}
	if cluster.Nodes == nil {
		cluster.Nodes = []api.Node{}
	}
	return w.writeJSON(nethttp.StatusOK, cluster)
}

// clusterEvents returns what happened to the cluster. It answers from the state of this node, also without a leader.
func (h *handler) clusterEvents(w *response, r *nethttp.Request) error {
	p := newParams(r)
	since, until := p.time(api.ParamSince), p.time(api.ParamUntil)
	if !until.IsZero() && until.Before(since) {
		p.fail(api.ParamUntil, "is before %s", api.ParamSince)
	}
	limit, limited := p.index(api.ParamLimit)
	if limited && limit == 0 {
		p.fail(api.ParamLimit, "must be at least 1")
	}
	if err := p.err(); err != nil {
		return err
	}
	list := api.ClusterEventList{Events: []api.ClusterEvent{}}
	for _, event := range h.node.ClusterEvents() {
		if event.Time.Before(since) || limited && uint64(len(list.Events)) == limit {
			break
		}
		if until.IsZero() || !event.Time.After(until) {
			list.Events = append(list.Events, event)
		}
	}
	return w.writeJSON(nethttp.StatusOK, list)
}

// initCluster forms a new cluster of the nodes that wait for one.
func (h *handler) initCluster(w *response, r *nethttp.Request) error {
	if err := cmp.Or(noParams(r), refuseHeaders(r, api.HeaderIdempotencyKey)); err != nil {
		return err
	}
	var body api.InitClusterRequest
	if r.ContentLength != 0 {
		if err := decodeBody(r, &body); err != nil {
			return err
		}
	}
	w.extendDeadline(writeTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
	defer cancel()
	formed, err := h.node.InitCluster(ctx, body.Force)
	if err != nil {
		return writeError(ctx, err)
	}
	return w.writeJSON(nethttp.StatusCreated, formed)
}

// self describes this node. It also works if the node has no leader.
func (h *handler) self(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, h.node.Self())
}

// diagnosis checks the disk and the network of this node. It also works if the node has no leader.
func (h *handler) diagnosis(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	w.extendDeadline(queryTimeout)
	return w.writeJSON(nethttp.StatusOK, h.node.Diagnose(r.Context()))
}

// transfer transfers leadership to the node in the body, or to any node if the body is empty.
func (h *handler) transfer(w *response, r *nethttp.Request) error {
	if err := cmp.Or(noParams(r), refuseHeaders(r, api.HeaderIdempotencyKey)); err != nil {
		return err
	}
	var body api.TransferRequest
	if r.ContentLength != 0 {
		if err := decodeBody(r, &body); err != nil {
			return err
		}
	}
	w.extendDeadline(writeTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
	defer cancel()
	leader, err := h.node.Transfer(ctx, body.To)
	if err != nil {
		return writeError(ctx, err)
	}
	return w.writeJSON(nethttp.StatusOK, api.TransferResponse{Leader: leader})
}

// removeNode removes a node from the cluster.
func (h *handler) removeNode(w *response, r *nethttp.Request) error {
	p := newParams(r)
	force := p.flag(api.ParamForce)
	if err := cmp.Or(p.err(), refuseHeaders(r, api.HeaderIdempotencyKey)); err != nil {
		return err
	}
	name, err := pathName(r, "id")
	if err != nil {
		return err
	}
	w.extendDeadline(writeTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
	defer cancel()
	removed, err := h.node.Remove(ctx, clientOf(r), name, force)
	if err != nil {
		return writeError(ctx, err)
	}
	return w.writeJSON(nethttp.StatusOK, removed)
}

// me tells the client what it may do. There is no access control, so every client may do everything.
func (h *handler) me(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	all := []string{"*"}
	return w.writeJSON(nethttp.StatusOK, api.Me{Name: "anonymous", Rights: api.Rights{Read: all, Write: all, Operator: true}})
}

type probeResponse struct {
	Status string `json:"status"`
}

// healthz reports that the process works. It does not depend on a leader: restarting the node would not help.
func (h *handler) healthz(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, probeResponse{"ok"})
}

// readyz reports whether the node should receive requests.
func (h *handler) readyz(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	if h.isStopping() {
		return errStopping
	}
	if err := h.node.Ready(); err != nil {
		if api.ErrorCode(err).Status() != nethttp.StatusServiceUnavailable {
			err = fmt.Errorf("%w: %w", fault.ErrNotReady, err)
		}
		return err
	}
	return w.writeJSON(nethttp.StatusOK, probeResponse{"ready"})
}

// showMetrics returns the metrics in the format of Prometheus.
func (h *handler) showMetrics(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	h.metricsHandler.ServeHTTP(w, r)
	return nil
}
