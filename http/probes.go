package http

import (
	"fmt"
	nethttp "net/http"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

type probeResponse struct {
	Status string `json:"status"`
}

// healthz reports that the process works. It does not depend on a leader: restarting the node would not help.
func (h *handler) healthz(w *response, _ *nethttp.Request) error {
	return w.writeJSON(nethttp.StatusOK, probeResponse{"ok"})
}

// readyz reports whether the node should receive requests.
func (h *handler) readyz(w *response, _ *nethttp.Request) error {
	if err := h.node.Ready(); err != nil {
		if api.ErrorCode(err).Status() != nethttp.StatusServiceUnavailable {
			err = fmt.Errorf("%w: %w", fault.ErrNotReady, err)
		}
		return err
	}
	return w.writeJSON(nethttp.StatusOK, probeResponse{"ready"})
}
