package http

import (
	"fmt"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

type probeResponse struct {
	Status string `json:"status"`
}

// healthz reports that the process works. It does not depend on a leader: restarting the node would
// not help.
func (h *handler) healthz(w *response, _ *nethttp.Request) error {
	return w.writeJSON(nethttp.StatusOK, probeResponse{Status: "ok"})
}

func (h *handler) readyz(w *response, r *nethttp.Request) error {
	p := newParams(r)
	ready := h.node.Ready
	if p.flag(api.ParamWithoutLeader) {
		ready = h.node.ReadyWithoutLeader
	}
	if err := p.err(); err != nil {
		return err
	}

	if err := ready(); err != nil {
		if api.ErrorCode(err).Status() != nethttp.StatusServiceUnavailable {
			err = fmt.Errorf("%w: %w", fault.ErrNotReady, err)
		}
		return err
	}
	return w.writeJSON(nethttp.StatusOK, probeResponse{Status: "ready"})
}
