package http

import (
	"context"
	"fmt"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

func TestBatch(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1", "payments-3")
	r := f.call("POST", "/v1/batch", batchBody(register2,
		`{"deregister": {"service": "payments", "id": "payments-1"}}`,
		`{"health": {"service": "payments", "id": "payments-3", "status": "unhealthy"}}`)).wantStatus(200)
	r.wantHeader(api.HeaderIndex, "3")
	got := decode[api.BatchResponse](r)
	if got.Index != 3 || len(got.Results) != 3 {
		t.Fatalf("index %d, %d results; want 3 and 3", got.Index, len(got.Results))
	}
	registered, deregistered, reported := got.Results[0], got.Results[1], got.Results[2]
	if !registered.Created || registered.Instance.ModifyIndex != 3 || registered.Digest == "" {
		t.Errorf("registration: %+v; want it created at index 3, with a digest", registered)
	}
	if !deregistered.Changed || deregistered.Instance != nil || deregistered.ID != "payments-1" {
		t.Errorf("deregistration: %+v; want a change of payments-1 without an instance", deregistered)
	}
	if !reported.Changed || reported.Instance.Status != registry.Unhealthy || reported.Digest != "" {
		t.Errorf("report: %+v; want a change to unhealthy without a digest", reported)
	}
}

func TestBatchRespondsWithTheDefaultID(t *testing.T) {
	f := newFixture(t)
	body := batchBody(`{"register": {"service": "payments", "address": "10.0.0.7", "port": 8080}}`)
	got := decode[api.BatchResponse](f.call("POST", "/v1/batch", body).wantStatus(200))
	if id := got.Results[0].ID; id != "10.0.0.7:8080" {
		t.Errorf("the result has the id %q, want 10.0.0.7:8080", id)
	}
}

func TestFailedBatchChangesNothingAndHasPosition(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	defer f.wantNoWrite()()
	const (
		deregister = `"deregister": {"service": "a", "id": "a"}`
		health     = `"health": {"service": "a", "id": "a", "status": "healthy"}`
	)
	for name, test := range map[string]struct {
		operation string
		code      api.Code
		detail    string
	}{
		"unknown instance": {
			`{"deregister": {"service": "payments", "id": "other"}}`, api.CodeInstanceNotFound, "other",
		},
		"unknown check": {`{"health": {"service": "payments", "id": "payments-1", "check": "c", "status": "healthy"}}`,
			api.CodeCheckNotFound, "c"},
		"invalid instance": {
			`{"register": {"service": "a", "id": "a", "address": "10.0.0.8"}}`, api.CodeInvalidRequest, "port",
		},
		"unknown field":     {`{"register": {"service": "payments", "prot": 80}}`, api.CodeInvalidRequest, "prot"},
		"unknown operation": {`{"maintain": {}}`, api.CodeInvalidRequest, "maintain"},
		"wrong type":        {`{"register": {"port": "80"}}`, api.CodeInvalidRequest, "port"},
		"no operation":      {`{}`, api.CodeInvalidRequest, "one of"},
		"two operations":    {`{` + deregister + `, ` + health + `}`, api.CodeInvalidRequest, "one of"},
		"null":              {`null`, api.CodeInvalidRequest, "one of"},
		"string":            {`"register"`, api.CodeInvalidRequest, "object"},
		"same instance":     {register2, api.CodeInvalidRequest, "payments-2"},
		"invalid name":      {`{"deregister": {"service": "pay ments", "id": "a"}}`, api.CodeInvalidRequest, "service"},
	} {
		t.Run(name, func(t *testing.T) {
			r := f.call("POST", "/v1/batch", batchBody(register2, test.operation))
			r.wantFailedWrite(test.code, api.NotApplied, "operation 1", test.detail)
			if p := r.problem(); p.Position == nil || *p.Position != 1 {
				t.Errorf("wrong position: %s; want 1", r.Body)
			}
		})
	}
	p := f.call("POST", "/v1/batch", batchBody(`{`+deregister+`}`)).wantProblem(api.CodeInstanceNotFound)
	if p.Position == nil || *p.Position != 0 {
		t.Errorf("a batch of one operation has the position %v; want 0", p.Position)
	}
	f.node.submitErr = fault.ErrNoLeader
	if p := f.call("POST", "/v1/batch", batchBody(register2)).wantProblem(api.CodeNoLeader); p.Position != nil {
		t.Errorf("an error that concerns no operation has the position %d; want none", *p.Position)
	}
}

func TestBatchSize(t *testing.T) {
	f := newFixture(t)
	operations := make([]string, 513)
	for n := range operations {
		operations[n] = fmt.Sprintf(`{"register": {"service": "s", "id": "i%d", "address": "10.0.0.8", "port": 80}}`, n)
	}
	f.node.submit = func(context.Context) error {
		t.Error("an invalid batch was submitted; want it refused before")
		return nil
	}
	f.call("POST", "/v1/batch", batchBody(operations...)).wantProblem(api.CodeInvalidRequest, "512", "513")
	f.call("POST", "/v1/batch", batchBody()).wantProblem(api.CodeInvalidRequest, "operations")
	f.call("POST", "/v1/batch", `{}`).wantProblem(api.CodeInvalidRequest, "operations")
	f.call("POST", "/v1/batch", `{"operations": {}}`).wantProblem(api.CodeInvalidRequest, "operations", "array")
	f.call("POST", "/v1/batch", batchBody(register2, register2)).wantProblem(api.CodeInvalidRequest)

	f.node.submit = nil
	f.call("POST", "/v1/batch", batchBody(operations[:512]...)).wantStatus(200)
	if got := f.node.State().Len(); got != 512 {
		t.Errorf("%d instances, want 512", got)
	}
}
