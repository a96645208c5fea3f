package http

import (
	"cmp"
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/codec"
)

// write commits operations, waits up to drain for the watchers, and sets the index of the response.
func (h *handler) write(w *response, r *nethttp.Request, drain time.Duration, ops ...operation.Operation) (node.WriteResult, error) {
	key, err := idempotencyKey(r)
	if err != nil {
		return node.WriteResult{}, err
	}
	written, err := h.node.Write(r.Context(), w.caller, node.WriteRequest{Operations: ops, Key: key, Drain: drain})
	if index := cmp.Or(written.Index, fault.IndexOf(err)); index > 0 {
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

// postInstance registers or replaces an instance. The body has its id, or the id is derived from its address.
func (h *handler) postInstance(w *response, r *nethttp.Request) error { return h.register(w, r, "") }

func (h *handler) register(w *response, r *nethttp.Request, id string) error {
	service, err := pathName(r, "service") // The instance keeps this spelling for display.
	if err != nil {
		return err
	}
	p := newParams(r)
	again := p.flag(api.ParamAgain)
	condition, err := precondition(r)
	if err := cmp.Or(p.err(), err); err != nil {
		return err
	}
	var instance registry.Instance
	if err := h.decodeBody(w, r, &instance); err != nil {
		return err
	}
	if registry.FoldName(instance.Service) == registry.FoldName(service) {
		service = instance.Service
	}
	if err := cmp.Or(setFromPath("service", &instance.Service, service), setFromPath("id", &instance.ID, id)); err != nil {
		return err
	}
	written, err := h.write(w, r, 0, operation.Register{Instance: instance, If: condition, Again: again})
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
	timeout := p.drain()
	condition, err := precondition(r)
	if err := cmp.Or(p.err(), refuseHeaders(r, ifNoneMatch), err); err != nil {
		return err
	}
	op := operation.Deregister{Service: service, ID: id, If: condition, RegistrationID: registrationID}
	written, err := h.write(w, r, timeout, op)
	return w.respond(api.DeregisterResponse{Index: written.Index, DrainResult: written.Drain}, err)
}

func (h *handler) reportHealth(w *response, r *nethttp.Request) error {
	var body api.HealthReport
	service, id, err := pathInstance(r)
	if err := cmp.Or(err, refuseHeaders(r, ifMatch, ifNoneMatch), h.decodeBody(w, r, &body)); err != nil {
		return err
	}
	return h.update(w, r, reportOperation(service, id, body))
}

func reportOperation(service, id string, body api.HealthReport) operation.ReportHealth {
	report := registry.Report{Status: body.Status, Output: body.Output}
	return operation.ReportHealth{Service: service, ID: id, Check: body.Check, Report: report, RegistrationID: body.RegistrationID}
}

func (h *handler) setMaintenance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	m, bodyErr := h.decodeMaintenance(w, r)
	if err := cmp.Or(err, bodyErr); err != nil {
		return err
	}
	return h.update(w, r, operation.SetMaintenance{Service: service, ID: id, Maintenance: m})
}

func (h *handler) setHostMaintenance(w *response, r *nethttp.Request) error {
	p := newParams(r)
	timeout := p.drain()
	host, err := pathName(r, "host")
	m, bodyErr := h.decodeMaintenance(w, r)
	if err := cmp.Or(err, p.err(), refuseHeaders(r, api.HeaderIdempotencyKey), bodyErr); err != nil {
		return err
	}
	result, err := h.node.SetHostMaintenance(r.Context(), w.caller, host, m, timeout)
	if err == nil {
		w.setIndex(result.Index)
	}
	return w.respond(result, err)
}

func (h *handler) decodeMaintenance(w *response, r *nethttp.Request) (registry.Maintenance, error) {
	var body api.MaintenanceRequest
	if err := cmp.Or(refuseHeaders(r, ifMatch, ifNoneMatch), h.decodeBody(w, r, &body)); err != nil {
		return registry.Maintenance{}, err
	}
	if body.Enabled == nil {
		return registry.Maintenance{}, invalid("enabled", "is missing: true removes the instance from discovery, false returns it")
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

// batch commits several operations in one log entry, either all or none. Errors have the position of the operation.
func (h *handler) batch(w *response, r *nethttp.Request) error {
	p := newParams(r)
	again := p.flag(api.ParamAgain)
	if err := cmp.Or(p.err(), refuseHeaders(r, ifMatch, ifNoneMatch)); err != nil {
		return err
	}
	ops, err := h.decodeBatch(w, r, again)
	if err != nil {
		return err
	}
	written, err := h.write(w, r, 0, ops...)
	if err != nil {
		return addPosition(ops, err)
	}
	results := make([]api.BatchResult, len(ops))
	for n, result := range written.Results {
		service, id := ops[n].Target()
		results[n] = api.BatchResult{Service: service, ID: id, Created: result.Created, Changed: result.Changed}
		switch ops[n].(type) {
		case operation.Register:
			results[n].ID, results[n].Instance = result.Instance.ID, result.Instance // The request may have no id.
			results[n].Digest = codec.Digest(result.Instance)
		case operation.ReportHealth:
			results[n].Instance = result.Instance
		}
	}
	return w.writeJSON(nethttp.StatusOK, api.BatchResponse{Index: written.Index, Results: results})
}

func (h *handler) decodeBatch(w *response, r *nethttp.Request, again bool) ([]operation.Operation, error) {
	var body api.BatchRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return nil, err
	}
	ops := make([]operation.Operation, len(body.Operations))
	for n, requested := range body.Operations {
		op, err := decodeOperation(requested, again)
		if err != nil {
			return nil, &operation.Error{Position: n, Err: err}
		}
		ops[n] = op
	}
	return ops, nil
}

func decodeOperation(body api.BatchOperation, again bool) (operation.Operation, error) {
	var ops []operation.Operation
	if i := body.Register; i != nil {
		ops = append(ops, operation.Register{Instance: *i, Again: again})
	}
	if d := body.Deregister; d != nil {
		ops = append(ops, operation.Deregister{Service: d.Service, ID: d.ID, RegistrationID: d.RegistrationID})
	}
	if report := body.Health; report != nil {
		ops = append(ops, reportOperation(report.Service, report.ID, report.HealthReport))
	}
	if len(ops) != 1 {
		return nil, invalid("operations", "must each be an object with exactly one of register, deregister and health, not %d", len(ops))
	}
	return ops[0], nil
}

// addPosition adds the position to the error of a batch with a single operation, which the node omits. Errors that do
// not concern the operation, such as a missing leader, have no position.
func addPosition(ops []operation.Operation, err error) error {
	if len(ops) != 1 {
		return err
	}
	switch api.ErrorCode(err) {
	case api.CodeInstanceNotFound, api.CodeCheckNotFound, api.CodeSuperseded, api.CodeForbidden:
		return &operation.Error{Err: err}
	case api.CodeInvalidRequest:
		if err := operation.Normalize(ops[0]).Validate(); err != nil {
			return &operation.Error{Err: err}
		}
		return err // The idempotency key is invalid.
	default:
		return err
	}
}

// heartbeat renews the lease of the instance in the path. The body may be empty.
func (h *handler) heartbeat(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err := cmp.Or(refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey), err); err != nil {
		return err
	}
	var body struct {
		RegistrationID string `json:"registration_id"`
	}
	if err := h.decodeOptionalBody(w, r, &body); err != nil {
		return err
	}
	heartbeat := api.Heartbeat{Service: service, ID: id, RegistrationID: body.RegistrationID}
	return w.noContent(h.node.HeartbeatOne(r.Context(), w.caller, heartbeat))
}

func (h *handler) heartbeats(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.HeartbeatRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}
	for n, report := range body.Calls {
		body.Calls[n].From, body.Calls[n].To = registry.FoldName(report.From), registry.FoldName(report.To)
	}
	return w.respond(h.node.Heartbeat(r.Context(), w.caller, body))
}
