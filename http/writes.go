package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	nethttp "net/http"
	"strings"
	"unicode"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/registry"
)

// submit commits operations and sets the index of the response.
func (h *handler) submit(w *response, r *nethttp.Request, ops ...operation.Operation) (fsm.Result, error) {
	key, err := idempotencyKey(r)
	if err != nil {
		return fsm.Result{}, err
	}
	w.extendDeadline(writeTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
	defer cancel()
	outcome, err := h.node.Submit(ctx, fsm.Write{Key: key, By: clientOf(r), Operations: ops})
	if outcome.Index > 0 {
		w.setIndex(outcome.Index)
	}
	if err != nil {
		return fsm.Result{}, writeError(ctx, err)
	}
	return outcome, nil
}

// maxUserAgent is how many bytes of the header User-Agent are kept. Every write in the log has them.
const maxUserAgent = 100

// clientOf tells who sent a request.
func clientOf(r *nethttp.Request) codec.Client {
	agent := r.UserAgent()
	agent = strings.ToValidUTF8(agent[:min(len(agent), maxUserAgent)], "")
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	return codec.Client{Address: address, UserAgent: strings.Map(graphicOnly, agent)}
}

func graphicOnly(c rune) rune {
	if unicode.IsGraphic(c) {
		return c
	}
	return -1 // strings.Map removes it.
}

// writeError returns the error of a write. If it is only the error of ctx, the outcome is unknown.
func writeError(ctx context.Context, err error) error {
	if ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		return err
	}
	if errors.Is(err, fault.ErrTimeout) || errors.Is(err, fault.ErrNoLeader) || fault.IsUnknown(err) {
		return err
	}
	return fault.Unknown(fmt.Errorf("%w: no result after %s: %w", fault.ErrTimeout, writeTimeout, err))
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
	if err := p.err(); err != nil {
		return err
	}
	condition, err := precondition(r)
	if err != nil {
		return err
	}
	var instance registry.Instance
	if err := decodeBody(r, &instance); err != nil {
		return err
	}
	if err := setFromPath("service", &instance.Service, service); err != nil {
		return err
	}
	if id != "" {
		if err := setFromPath("id", &instance.ID, id); err != nil {
			return err
		}
	}
	op := operation.Register{Instance: instance.Normalize(), If: condition, Again: again}
	if err := op.Validate(); err != nil {
		return err
	}
	outcome, err := h.submit(w, r, op)
	if err != nil {
		return err
	}
	result := outcome.Results[0]
	header := w.Header()
	header.Set(api.HeaderDigest, codec.Digest(result.Instance))
	if !result.Created {
		return w.writeJSON(nethttp.StatusOK, result.Instance)
	}
	header.Set("Location", api.PathInstance(result.Instance.Service, result.Instance.ID))
	return w.writeJSON(nethttp.StatusCreated, result.Instance)
}

// setFromPath sets a field of the body from the path. It returns an error if the body has another value.
func setFromPath(field string, value *string, path string) error {
	if *value != "" && *value != path {
		return invalid(field, "is %q in the body, but %q in the path", *value, path)
	}
	*value = path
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
	if draining && (timeout == 0 || timeout > api.MaxDrain) {
		p.fail(api.ParamDrain, "must be more than 0s and at most %s, not %s", api.MaxDrain, timeout)
	}
	if err := cmp.Or(p.err(), refuseHeaders(r, ifNoneMatch)); err != nil {
		return err
	}
	condition, err := precondition(r)
	if err != nil {
		return err
	}
	op := operation.Deregister{Service: service, ID: id, If: condition, RegistrationID: registrationID}
	if err := op.Validate(); err != nil {
		return err
	}
	outcome, err := h.submit(w, r, op)
	if err != nil {
		return err
	}
	body := api.DeregisterResponse{Index: outcome.Index}
	if draining {
		w.extendDeadline(timeout)
		ctx, cancel := h.untilStop(r.Context())
		defer cancel()
		result := h.node.Drain(ctx, service, outcome.Index, timeout)
		body.DrainResult = &result
	}
	return w.writeJSON(nethttp.StatusOK, body)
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
	if err := cmp.Or(noParams(r), refuseHeaders(r, ifMatch, ifNoneMatch)); err != nil {
		return "", "", err
	}
	return service, id, decodeBody(r, body)
}

// update commits an operation and returns the changed instance.
func (h *handler) update(w *response, r *nethttp.Request, op operation.Operation) error {
	if err := op.Validate(); err != nil {
		return err
	}
	outcome, err := h.submit(w, r, op)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, outcome.Results[0].Instance)
}

// batch commits several operations in one log entry, either all or none. Errors have the position of the operation.
func (h *handler) batch(w *response, r *nethttp.Request) error {
	p := newParams(r)
	again := p.flag(api.ParamAgain)
	if err := cmp.Or(p.err(), refuseHeaders(r, ifMatch, ifNoneMatch)); err != nil {
		return err
	}
	ops, err := decodeBatch(r, again)
	if err != nil {
		return err
	}
	outcome, err := h.submit(w, r, ops...)
	if err != nil {
		return addPosition(ops, err)
	}
	results := make([]api.BatchResult, len(ops))
	for n, result := range outcome.Results {
		service, id := ops[n].Target()
		results[n] = api.BatchResult{Service: service, ID: id, Created: result.Created, Changed: result.Changed}
		switch ops[n].(type) {
		case operation.Register:
			results[n].Instance = result.Instance
			results[n].Digest = codec.Digest(result.Instance)
		case operation.ReportHealth:
			results[n].Instance = result.Instance
		}
	}
	return w.writeJSON(nethttp.StatusOK, api.BatchResponse{Index: outcome.Index, Results: results})
}

func decodeBatch(r *nethttp.Request, again bool) ([]operation.Operation, error) {
	var body api.BatchRequest
	if err := decodeBody(r, &body); err != nil {
		return nil, err
	}
	if n := len(body.Operations); n == 0 || n > api.MaxOperations {
		return nil, invalid("operations", "must have 1 to %d elements, not %d", api.MaxOperations, n)
	}
	type instance struct{ service, id string }
	seen := make(map[instance]int, len(body.Operations))
	ops := make([]operation.Operation, len(body.Operations))
	for n, requested := range body.Operations {
		op, err := decodeOperation(requested, again)
		if err != nil {
			return nil, &operation.Error{Position: n, Err: err}
		}
		service, id := op.Target()
		if first, duplicate := seen[instance{service, id}]; duplicate {
			return nil, &operation.Error{Position: n, Err: invalid("operations",
				"instance %q of service %q is already in operation %d; a batch can contain each instance only once", id, service, first)}
		}
		seen[instance{service, id}] = n
		ops[n] = op
	}
	return ops, nil
}

func decodeOperation(body api.BatchOperation, again bool) (operation.Operation, error) {
	var ops []operation.Operation
	if i := body.Register; i != nil {
		ops = append(ops, operation.Register{Instance: i.Normalize(), Again: again})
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
	return ops[0], ops[0].Validate()
}

// addPosition adds the position to the error of a batch with a single operation, which the registry omits. Errors that do
// not concern an operation, such as a missing leader, have no position.
func addPosition(ops []operation.Operation, err error) error {
	if _, ok := errors.AsType[*operation.Error](err); ok || len(ops) > 1 {
		return err
	}
	switch api.ErrorCode(err) {
	case api.CodeInvalidRequest, api.CodeInstanceNotFound, api.CodeCheckNotFound, api.CodeSuperseded:
		return &operation.Error{Position: 0, Err: err}
	default:
		return err
	}
}

// heartbeat renews the lease of the instance in the path. The body may be empty.
func (h *handler) heartbeat(w *response, r *nethttp.Request) error {
	if err := checkHeartbeatRequest(r); err != nil {
		return err
	}
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	var body struct {
		RegistrationID string `json:"registration_id"`
	}
	if r.ContentLength != 0 {
		if err := decodeBody(r, &body); err != nil {
			return err
		}
	}
	if err := registry.ValidateRegistrationID("registration_id", body.RegistrationID); err != nil {
		return err
	}
	result, err := h.renew(w, r, []api.Heartbeat{{Service: service, ID: id, RegistrationID: body.RegistrationID}})
	if err != nil {
		return err
	}
	if len(result.Conflict) > 0 {
		return fmt.Errorf("%w: %q of service %q; stop sending heartbeats for it", registry.ErrSuperseded, id, service)
	}
	if len(result.Missing) > 0 {
		// The leader does not know the instance. This node may still have it in an older state.
		_, err := h.node.State().Instance(service, id)
		return cmp.Or(err, fmt.Errorf("%w: %q of service %q", registry.ErrInstanceNotFound, id, service))
	}
	w.WriteHeader(nethttp.StatusNoContent)
	return nil
}

// heartbeats renews the leases of many instances.
func (h *handler) heartbeats(w *response, r *nethttp.Request) error {
	if err := checkHeartbeatRequest(r); err != nil {
		return err
	}
	var body api.HeartbeatRequest
	if err := decodeBody(r, &body); err != nil {
		return err
	}
	if n := len(body.Instances); n == 0 && len(body.Calls) == 0 || n > api.MaxHeartbeats {
		return invalid("instances", "must have 1 to %d elements, not %d", api.MaxHeartbeats, n)
	}
	for n, heartbeat := range body.Instances {
		if err := validateHeartbeat(n, heartbeat); err != nil {
			return err
		}
	}
	err := traffic.Validate(body.Calls)
	if err != nil {
		return err
	}
	result := api.HeartbeatResponse{Missing: []api.InstanceName{}, Differs: []api.InstanceName{}}
	if len(body.Instances) > 0 {
		if result, err = h.renew(w, r, body.Instances); err != nil {
			return err
		}
	}
	h.traffic.Report(body.Calls) // Only now, because the client may repeat a request that has failed.
	return w.writeJSON(nethttp.StatusOK, result)
}

func validateHeartbeat(position int, heartbeat api.Heartbeat) error {
	field := func(name string) string { return fmt.Sprintf("instances[%d].%s", position, name) }
	switch {
	case !registry.ValidName(heartbeat.Service):
		return invalid(field("service"), "%q is not a valid name", heartbeat.Service)
	case !registry.ValidName(heartbeat.ID):
		return invalid(field("id"), "%q is not a valid name", heartbeat.ID)
	case len(heartbeat.Digest) > api.MaxDigest:
		return invalid(field("digest"), "is longer than %d characters; use the value of the header %s",
			api.MaxDigest, api.HeaderDigest)
	case registry.ValidateRegistrationID("", heartbeat.RegistrationID) != nil: // Formats the name of the field only for an error.
		return registry.ValidateRegistrationID(field("registration_id"), heartbeat.RegistrationID)
	}
	return nil
}

func checkHeartbeatRequest(r *nethttp.Request) error {
	return cmp.Or(noParams(r), refuseHeaders(r, ifMatch, ifNoneMatch, api.HeaderIdempotencyKey))
}

func (h *handler) renew(w *response, r *nethttp.Request, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	w.extendDeadline(queryTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	return h.node.Heartbeat(ctx, heartbeats)
}
