package http

import (
	"cmp"
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// write commits operations, waits up to drain for the watchers, and sets the index of the response.
func (h *handler) write(w *response, r *nethttp.Request, drain time.Duration, ops ...operation.Operation) (node.WriteResult, error) {
	key, err := idempotencyKey(r)
	if err != nil {
		return node.WriteResult{}, err
	}
	written, err := h.node.Write(r.Context(), callerOf(r), node.WriteRequest{Operations: ops, Key: key, Drain: drain})
	if index := cmp.Or(written.Index, fault.IndexOf(err)); index > 0 {
		w.setIndex(index)
	}
	return written, err
}

// putInstance registers or replaces the instance in the path.
func (h *handler) putInstance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	return h.register(w, r, service, id)
}

// postInstance registers or replaces an instance. The body has its id, or the id is derived from its address.
func (h *handler) postInstance(w *response, r *nethttp.Request) error {
	service, err := pathName(r, "service")
	if err != nil {
		return err
	}
	return h.register(w, r, service, "")
}

func (h *handler) register(w *response, r *nethttp.Request, service, id string) error {
	p := newParams(r)
	again := p.flag(api.ParamAgain)
	condition, err := precondition(r)
	if err := cmp.Or(p.err(), err); err != nil {
		return err
	}
	var instance registry.Instance
	if err := decodeBody(r, &instance); err != nil {
		return err
	}
	if err := cmp.Or(setFromPath("service", &instance.Service, service), setFromPath("id", &instance.ID, id)); err != nil {
		return err
	}
	op := operation.Register{Instance: instance.Normalize(), If: condition, Again: again}
	written, err := h.write(w, r, 0, op)
	if err != nil {
		return err
	}
	result := written.Results[0]
	header := w.Header()
	header.Set(api.HeaderDigest, codec.Digest(result.Instance))
	if !result.Created {
		return w.writeJSON(nethttp.StatusOK, result.Instance)
	}
	header.Set("Location", api.PathInstance(result.Instance.Service, result.Instance.ID))
	return w.writeJSON(nethttp.StatusCreated, result.Instance)
}

// setFromPath sets a field of the body from the path, if the path has it. It returns an error if the body has another value.
func setFromPath(field string, value *string, path string) error {
	if path != "" && *value != "" && *value != path {
		return invalid(field, "is %q in the body, but %q in the path", *value, path)
	}
	*value = cmp.Or(path, *value)
	return nil
}

// deleteInstance deregisters the instance in the path. With the parameter drain, it then waits until all acknowledging
// watchers of the service have applied the change.
func (h *handler) deleteInstance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	p := newParams(r)
	registrationID, _ := p.text(api.ParamRegistrationID)
	timeout, draining := p.duration(api.ParamDrain)
	if draining && timeout == 0 {
		p.fail(api.ParamDrain, "must be more than 0s")
	}
	condition, err := precondition(r)
	if err := cmp.Or(p.err(), refuseHeaders(r, ifNoneMatch), err); err != nil {
		return err
	}
	op := operation.Deregister{Service: service, ID: id, If: condition, RegistrationID: registrationID}
	written, err := h.write(w, r, timeout, op)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, api.DeregisterResponse{Index: written.Index, DrainResult: written.Drain})
}

// reportHealth sets the status that a client reports for an instance or one of its checks.
func (h *handler) reportHealth(w *response, r *nethttp.Request) error {
	var body api.HealthReport
	service, id, err := decodeUpdate(r, &body)
	if err != nil {
		return err
	}
	return h.update(w, r, reportOperation(service, id, body))
}

func reportOperation(service, id string, body api.HealthReport) operation.ReportHealth {
	report := registry.Report{Status: body.Status, Output: body.Output}
	return operation.ReportHealth{
		Service: service, ID: id, Check: body.Check, Report: report.Normalize(), RegistrationID: body.RegistrationID,
	}
}

// setMaintenance starts or ends the maintenance of an instance.
func (h *handler) setMaintenance(w *response, r *nethttp.Request) error {
	var body api.MaintenanceRequest
	service, id, err := decodeUpdate(r, &body)
	if err != nil {
		return err
	}
	if body.Enabled == nil {
		return invalid("enabled", "is missing: true removes the instance from discovery, false returns it")
	}
	return h.update(w, r, operation.SetMaintenance{
		Service: service, ID: id,
		Maintenance: registry.Maintenance{Enabled: *body.Enabled, Reason: body.Reason},
	})
}

// decodeUpdate decodes a request that changes the instance in the path.
func decodeUpdate(r *nethttp.Request, body any) (service, id string, err error) {
	if service, id, err = pathInstance(r); err != nil {
		return "", "", err
	}
	if err := refuseHeaders(r, ifMatch, ifNoneMatch); err != nil {
		return "", "", err
	}
	return service, id, decodeBody(r, body)
}

// update commits an operation and returns the changed instance.
func (h *handler) update(w *response, r *nethttp.Request, op operation.Operation) error {
	written, err := h.write(w, r, 0, op)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, written.Results[0].Instance)
}
