package http

import (
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/codec"
)

// batch commits several operations in one log entry, either all or none.
// Errors have the position of the operation.
func (h *handler) batch(w *response, r *nethttp.Request) error {
	p := newParams(r)
	again := p.flag(api.ParamReregister)
	if err := p.err(); err != nil {
		return err
	}
	if err := refuseHeaders(r, ifMatch, ifNoneMatch); err != nil {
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
			results[n].ID = result.Instance.ID // The request may have no id.
			results[n].Instance = result.Instance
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
		ops = append(ops, operation.Register{Instance: *i, Reregister: again})
	}
	if d := body.Deregister; d != nil {
		ops = append(ops, operation.Deregister{Service: d.Service, ID: d.ID, RegistrationID: d.RegistrationID})
	}
	if report := body.Health; report != nil {
		ops = append(ops, reportOperation(report.Service, report.ID, report.HealthReport))
	}
	if len(ops) != 1 {
		return nil, invalid("operations",
			"each operation must have exactly one of the fields register, deregister or health, but has %d", len(ops))
	}
	return ops[0], nil
}

// addPosition adds the position to the error of a batch with a single operation, because the node
// gives a position only if there are several. Errors that do not concern the operation, such as a
// missing leader, have no position.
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
