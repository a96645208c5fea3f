package codec

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
)

// An operation is one field, whose number is the kind of the operation. An unknown kind is an error: a node that skipped an
// operation would have another state than the others.
const (
	operationRegister protowire.Number = iota + 1
	operationDeregister
	operationReportHealth
	operationSetMaintenance
	operationExpireLease
	operationReviveLease
	operationDeregisterExpired
	operationUpdateCheck
)

// All kinds of operations share these fields. Each kind uses some of them.
const (
	operationService     protowire.Number = 1
	operationID          protowire.Number = 2
	operationInstance    protowire.Number = 3
	operationMatch       protowire.Number = 4 // of the precondition
	operationAbsent      protowire.Number = 5 // of the precondition
	operationCheck       protowire.Number = 6
	operationReport      protowire.Number = 7
	operationMaintenance protowire.Number = 8
	operationIndex       protowire.Number = 9 // of the lease or of the registration
	operationCause       protowire.Number = 10
	operationPreserved   protowire.Number = 11
	operationTimedOut    protowire.Number = 12

	operationRegistrationID protowire.Number = 13
	operationAgain          protowire.Number = 14
)

// operationFields has the fields of all kinds of operations.
type operationFields struct {
	service, id, check  string
	registrationID      string
	again               bool
	instance            *registry.Instance
	condition           operation.Precondition
	report              registry.Report
	maintenance         registry.Maintenance
	index               uint64
	cause               operation.Cause
	preserved, timedOut bool
}

// AppendOperation appends an encoded operation to b.
func AppendOperation(b []byte, op operation.Operation) []byte {
	var kind protowire.Number
	var o operationFields
	lease := func(k protowire.Number, l operation.LeaseName, c operation.Cause) {
		kind, o.index, o.cause = k, l.Index, c
	}
	switch op := op.(type) {
	case operation.Register:
		kind, o.instance, o.condition, o.again = operationRegister, &op.Instance, op.If, op.Again
	case operation.Deregister:
		kind, o.condition, o.registrationID = operationDeregister, op.If, op.RegistrationID
	case operation.ReportHealth:
		kind, o.check, o.report, o.registrationID = operationReportHealth, op.Check, op.Report, op.RegistrationID
	case operation.SetMaintenance:
		kind, o.maintenance = operationSetMaintenance, op.Maintenance
	case operation.ExpireLease:
		lease(operationExpireLease, op.LeaseName, op.Cause)
	case operation.ReviveLease:
		lease(operationReviveLease, op.LeaseName, op.Cause)
	case operation.DeregisterExpired:
		lease(operationDeregisterExpired, op.LeaseName, op.Cause)
	case operation.UpdateCheck:
		kind, o.index, o.check, o.report, o.cause = operationUpdateCheck, op.Incarnation, op.Check, op.Report, op.Cause
		o.preserved, o.timedOut = op.Preserved, op.TimedOut
	default:
		panic(fmt.Sprintf("codec: unknown operation %T", op))
	}
	if kind != operationRegister { // The instance has both.
		o.service, o.id = op.Target()
	}
	start := len(b)
	return EndMessage(o.append(b), start, kind)
}

func (o *operationFields) append(b []byte) []byte {
	b = AppendText(b, operationService, o.service)
	b = AppendText(b, operationID, o.id)
	if o.instance != nil {
		start := len(b)
		b = EndMessage(AppendInstance(b, o.instance), start, operationInstance)
	}
	b = AppendNumber(b, operationMatch, o.condition.Match)
	b = appendBool(b, operationAbsent, o.condition.Absent)
	b = AppendText(b, operationCheck, o.check)
	b = appendReport(b, operationReport, o.report)
	b = appendMaintenance(b, operationMaintenance, o.maintenance)
	b = AppendNumber(b, operationIndex, o.index)
	b = AppendCause(b, operationCause, o.cause)
	b = appendBool(b, operationPreserved, o.preserved)
	b = appendBool(b, operationTimedOut, o.timedOut)
	b = AppendText(b, operationRegistrationID, o.registrationID)
	return appendBool(b, operationAgain, o.again)
}

// DecodeOperation decodes what [AppendOperation] has appended.
func DecodeOperation(b []byte) (operation.Operation, error) {
	var op operation.Operation
	err := Decode(b, func(f Field) error {
		o := operationFields{instance: new(registry.Instance)}
		if err := f.Message("operation", o.decode); err != nil {
			return err
		}
		if op = o.operation(f.Number); op == nil {
			return fmt.Errorf("byte %d: the operation has the unknown kind %d", f.offset, f.Number)
		}
		return nil
	})
	if err == nil && op == nil {
		err = errors.New("there is no operation")
	}
	if err != nil {
		return nil, corrupt(err)
	}
	return op, nil
}

func (o *operationFields) decode(f Field) error {
	switch f.Number {
	case operationService:
		return DecodeText(f, "service", &o.service)
	case operationID:
		return DecodeText(f, "id", &o.id)
	case operationInstance:
		return f.Message("instance", instanceDecoder(o.instance))
	case operationMatch:
		return DecodeNumber(f, "match", &o.condition.Match)
	case operationAbsent:
		return f.bool("absent", &o.condition.Absent)
	case operationCheck:
		return DecodeText(f, "check", &o.check)
	case operationReport:
		return decodeReport(f, "report", &o.report)
	case operationMaintenance:
		return decodeMaintenance(f, &o.maintenance)
	case operationIndex:
		return DecodeNumber(f, "index", &o.index)
	case operationCause:
		return DecodeCause(f, &o.cause)
	case operationPreserved:
		return f.bool("preserved", &o.preserved)
	case operationTimedOut:
		return f.bool("timed_out", &o.timedOut)
	case operationRegistrationID:
		return DecodeText(f, "registration_id", &o.registrationID)
	case operationAgain:
		return f.bool("again", &o.again)
	}
	return nil
}

// operation returns the operation of a kind, or nil if the kind is unknown.
func (o *operationFields) operation(kind protowire.Number) operation.Operation {
	lease := operation.LeaseName{Service: o.service, ID: o.id, Index: o.index}
	switch kind {
	case operationRegister:
		return operation.Register{Instance: *o.instance, If: o.condition, Again: o.again}
	case operationDeregister:
		return operation.Deregister{Service: o.service, ID: o.id, If: o.condition, RegistrationID: o.registrationID}
	case operationReportHealth:
		return operation.ReportHealth{Service: o.service, ID: o.id, Check: o.check, Report: o.report, RegistrationID: o.registrationID}
	case operationSetMaintenance:
		return operation.SetMaintenance{Service: o.service, ID: o.id, Maintenance: o.maintenance}
	case operationExpireLease:
		return operation.ExpireLease{LeaseName: lease, Cause: o.cause}
	case operationReviveLease:
		return operation.ReviveLease{LeaseName: lease, Cause: o.cause}
	case operationDeregisterExpired:
		return operation.DeregisterExpired{LeaseName: lease, Cause: o.cause}
	case operationUpdateCheck:
		return operation.UpdateCheck{
			Service: o.service, ID: o.id, Incarnation: o.index, Check: o.check, Report: o.report,
			Preserved: o.preserved, TimedOut: o.timedOut, Cause: o.cause,
		}
	}
	return nil
}

const (
	resultInstance protowire.Number = 1
	resultCreated  protowire.Number = 2
	resultChanged  protowire.Number = 3
)

// AppendResult appends the encoded result of an operation to b.
func AppendResult(b []byte, r operation.Result) []byte {
	if r.Instance != nil {
		start := len(b)
		b = EndMessage(AppendInstance(b, r.Instance), start, resultInstance)
	}
	b = appendBool(b, resultCreated, r.Created)
	return appendBool(b, resultChanged, r.Changed)
}

// DecodeResult decodes what [AppendResult] has appended.
func DecodeResult(b []byte) (operation.Result, error) {
	var r operation.Result
	err := Decode(b, func(f Field) error {
		switch f.Number {
		case resultInstance:
			r.Instance = new(registry.Instance)
			return f.Message("instance", instanceDecoder(r.Instance))
		case resultCreated:
			return f.bool("created", &r.Created)
		case resultChanged:
			return f.bool("changed", &r.Changed)
		}
		return nil
	})
	return r, err
}

// Client tells who sent a request.
type Client struct {
	Address   string // the IP address
	UserAgent string // what the client says about itself
}

const (
	clientAddress   protowire.Number = 1
	clientUserAgent protowire.Number = 2
)

// AppendClient appends a client to b as a field with the given number, unless the client is zero.
func AppendClient(b []byte, number protowire.Number, c Client) []byte {
	if c == (Client{}) {
		return b
	}
	start := len(b)
	b = AppendText(b, clientAddress, c.Address)
	return EndMessage(AppendText(b, clientUserAgent, c.UserAgent), start, number)
}

// DecodeClient decodes the value of the field that [AppendClient] has appended.
func DecodeClient(b []byte) (Client, error) {
	var c Client
	err := Decode(b, c.DecodeField)
	return c, err
}

// DecodeField decodes one field of a client, for [Field.Message].
func (c *Client) DecodeField(f Field) error {
	switch f.Number {
	case clientAddress:
		return DecodeText(f, "address", &c.Address)
	case clientUserAgent:
		return DecodeText(f, "user_agent", &c.UserAgent)
	}
	return nil
}
