package http

import (
	"errors"
	nethttp "net/http"
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// write commits operations, waits up to drain for the watchers, and sets the index of the response.
func (h *handler) write(
	w *response, r *nethttp.Request, drain time.Duration, ops ...operation.Operation,
) (node.WriteResult, error) {
	key, err := idempotencyKey(r)
	if err != nil {
		return node.WriteResult{}, err
	}
	written, err := h.node.Write(r.Context(), w.caller, node.WriteRequest{Operations: ops, Key: key, Drain: drain})
	index := written.Index
	if index == 0 {
		index = fault.IndexOf(err)
	}
	if index > 0 {
		w.setIndex(index)
	}
	return written, err
}

func (h *handler) putInstance(w *response, r *nethttp.Request) error {
	_, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	return h.register(w, r, id)
}

// postInstance registers or replaces an instance.
// The body has its id, or the id is derived from its address.
func (h *handler) postInstance(w *response, r *nethttp.Request) error { return h.register(w, r, "") }

func (h *handler) register(w *response, r *nethttp.Request, id string) error {
	service, err := pathName(r, "service") // The instance keeps this spelling for display.
	if err != nil {
		return err
	}
	p := newParams(r)
	again := p.flag(api.ParamReregister)
	withReport := p.flag(api.ParamWithReport)
	if err := p.err(); err != nil {
		return err
	}
	condition, err := precondition(r)
	if err != nil {
		return err
	}

	var instance registry.Instance
	if err := h.decodeBody(w, r, &instance); err != nil {
		return err
	}
	if registry.FoldName(instance.Service) == registry.FoldName(service) {
		service = instance.Service
	}
	if err := setFromPath("service", &instance.Service, service); err != nil {
		return err
	}
	if err := setFromPath("id", &instance.ID, id); err != nil {
		return err
	}

	op := operation.Register{Instance: instance, If: condition, Reregister: again}
	if withReport {
		op.Report = instance.Reported
		if !op.HasReport() {
			return invalid("reported", "is required with the parameter %s", api.ParamWithReport)
		}
	}
	written, err := h.write(w, r, 0, op)
	if withReport && errors.Is(err, fault.ErrNodeTooOld) { // A node of 0.1 also refuses the parameter as invalid.
		return invalid(api.ParamWithReport, "cannot be used yet: %v", err)
	}
	if err != nil {
		return err
	}
	result := written.Results[0]
	w.Header().Set(api.HeaderDigest, codec.Digest(result.Instance))
	if !result.Created {
		return w.writeJSON(nethttp.StatusOK, result.Instance)
	}
	w.Header().Set("Location", relativeTo(r, api.PathInstance(result.Instance.Service, result.Instance.ID)))
	return w.writeJSON(nethttp.StatusCreated, result.Instance)
}

// setFromPath sets a field of the body from the path, if the path has it.
// It returns an error if the body has another value.
func setFromPath(field string, value *string, path string) error {
	if path == "" {
		return nil
	}
	if *value != "" && *value != path {
		return invalid(field, "%q in the body does not match %q in the path", *value, path)
	}
	*value = path
	return nil
}

// deleteInstance deregisters the instance in the path. With the parameter drain, it then waits
// until all acknowledging watchers of the service have applied the change.
func (h *handler) deleteInstance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	p := newParams(r)
	registrationID, _ := p.text(api.ParamRegistrationID)
	exit := p.exit()
	timeout := p.drain()
	if err := p.err(); err != nil {
		return err
	}
	if err := refuseHeaders(r, ifNoneMatch); err != nil {
		return err
	}
	condition, err := precondition(r)
	if err != nil {
		return err
	}

	op := operation.Deregister{Service: service, ID: id, If: condition, RegistrationID: registrationID, Exit: exit}
	written, err := h.write(w, r, timeout, op)
	return w.respond(api.DeregisterResponse{Index: written.Index, DrainResult: written.Drain}, err)
}

// exit takes the parameters that say how a process has ended. It returns nil if there are none.
func (p *params) exit() *registry.Exit {
	status, hasStatus := p.text(api.ParamExitStatus)
	signal, hasSignal := p.text(api.ParamExitSignal)
	switch {
	case hasStatus && hasSignal:
		p.fail(api.ParamExitSignal, "cannot be combined with %s", api.ParamExitStatus)
	case hasSignal && signal == "":
		p.fail(api.ParamExitSignal, "must be a signal name, such as SIGKILL")
	case hasSignal:
		return &registry.Exit{Signal: signal}
	case hasStatus:
		number, err := strconv.ParseUint(status, 10, 8)
		if err != nil {
			p.fail(api.ParamExitStatus, "must be a number from 0 to 255, not %.32q", status)
		}
		return &registry.Exit{Status: int(number)}
	}
	return nil
}

func (h *handler) postFailedStart(w *response, r *nethttp.Request) error {
	service, key, err := parseServiceChange(r)
	if err != nil {
		return err
	}
	var body api.FailedStart
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}
	index, err := h.node.RecordFailedStart(r.Context(), w.caller, key, service, body)
	w.setIndexOfChange(index, err)
	return w.respond(api.FailedStartResponse{Index: index}, err)
}

func (h *handler) reportHealth(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	if err := refuseHeaders(r, ifMatch, ifNoneMatch); err != nil {
		return err
	}
	var body api.HealthReport
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}
	return h.update(w, r, reportOperation(service, id, body))
}

func reportOperation(service, id string, body api.HealthReport) operation.ReportHealth {
	return operation.ReportHealth{
		Service:        service,
		ID:             id,
		Check:          body.Check,
		Report:         registry.Report{Status: body.Status, Output: body.Output},
		RegistrationID: body.RegistrationID,
	}
}

func (h *handler) setMaintenance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	m, err := h.decodeMaintenance(w, r)
	if err != nil {
		return err
	}
	return h.update(w, r, operation.SetMaintenance{Service: service, ID: id, Maintenance: m})
}

func (h *handler) setHostMaintenance(w *response, r *nethttp.Request) error {
	host, err := pathName(r, "host")
	if err != nil {
		return err
	}
	p := newParams(r)
	timeout := p.drain()
	if err := p.err(); err != nil {
		return err
	}
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	m, err := h.decodeMaintenance(w, r)
	if err != nil {
		return err
	}

	result, err := h.node.SetHostMaintenance(r.Context(), w.caller, host, m, timeout)
	if err == nil {
		w.setIndex(result.Index)
	}
	return w.respond(result, err)
}

func (h *handler) decodeMaintenance(w *response, r *nethttp.Request) (registry.Maintenance, error) {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch); err != nil {
		return registry.Maintenance{}, err
	}
	var body api.MaintenanceRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return registry.Maintenance{}, err
	}
	if body.Enabled == nil {
		return registry.Maintenance{}, invalid("enabled",
			"is required: use true to enable maintenance or false to disable it")
	}
	return registry.Maintenance{Enabled: *body.Enabled, Reason: body.Reason}, nil
}

// update commits an operation and returns the changed instance.
func (h *handler) update(w *response, r *nethttp.Request, op operation.Operation) error {
	written, err := h.write(w, r, 0, op)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, written.Results[0].Instance)
}
