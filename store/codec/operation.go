package codec

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// OperationFields describes an operation. It is one field, whose number is the kind of the
// operation. An unknown kind is an error: a node that skipped an operation would have another state
// than the others.
func OperationFields(c *Coder, op *operation.Operation) {
	start := len(c.out)
	c.ShareStrings()
	operationKinds(c, op)
	switch {
	case !c.decoding && len(c.out) == start:
		panic(fmt.Sprintf("codec: unknown operation %T", *op))
	case c.at.number != 0 && *op != nil:
		c.fail(fmt.Errorf("byte %d: unexpected second operation", c.at.start))
	case c.at.number != 0:
		c.fail(fmt.Errorf("byte %d: unknown operation kind %d", c.at.start, c.at.number))
	case *op == nil:
		c.fail(errors.New("missing operation"))
	}
}

// operationKinds lists the kinds of operations. A field has the same number in all of them.
func operationKinds(c *Coder, op *operation.Operation) {
	kind(c, 1, op, func(o operation.Register) operation.Register {
		message(c, 3, "instance", func() { instanceFields(c, &o.Instance) })
		Number(c, 4, "match", &o.If.Match)
		Bool(c, 5, "absent", &o.If.Absent)
		report(c, 7, "report", &o.Report)
		Bool(c, 14, "reregister", &o.Reregister)
		Number(c, 15, "host_index", &o.HostIndex)
		return o
	})
	kind(c, 2, op, func(o operation.Deregister) operation.Deregister {
		String(c, 1, "service", &o.Service)
		String(c, 2, "id", &o.ID)
		Number(c, 4, "match", &o.If.Match)
		Bool(c, 5, "absent", &o.If.Absent)
		String(c, 13, "registration_id", &o.RegistrationID)
		Exit(c, 16, "exit", &o.Exit)
		return o
	})
	kind(c, 3, op, func(o operation.ReportHealth) operation.ReportHealth {
		String(c, 1, "service", &o.Service)
		String(c, 2, "id", &o.ID)
		String(c, 6, "check", &o.Check)
		report(c, 7, "report", &o.Report)
		String(c, 13, "registration_id", &o.RegistrationID)
		return o
	})
	kind(c, 4, op, func(o operation.SetMaintenance) operation.SetMaintenance {
		String(c, 1, "service", &o.Service)
		String(c, 2, "id", &o.ID)
		maintenance(c, 8, "maintenance", &o.Maintenance)
		return o
	})
	kind(c, 5, op, func(o operation.ExpireLease) operation.ExpireLease {
		leaseFields(c, &o.LeaseName, &o.Cause)
		return o
	})
	kind(c, 6, op, func(o operation.ReviveLease) operation.ReviveLease {
		leaseFields(c, &o.LeaseName, &o.Cause)
		return o
	})
	kind(c, 7, op, func(o operation.DeregisterExpired) operation.DeregisterExpired {
		leaseFields(c, &o.LeaseName, &o.Cause)
		return o
	})
	kind(c, 8, op, func(o operation.UpdateCheck) operation.UpdateCheck {
		String(c, 1, "service", &o.Service)
		String(c, 2, "id", &o.ID)
		String(c, 6, "check", &o.Check)
		report(c, 7, "report", &o.Report)
		Number(c, 9, "incarnation", &o.Incarnation)
		Cause(c, 10, "cause", &o.Cause)
		Bool(c, 11, "preserved", &o.Preserved)
		String(c, 17, "reason", &o.Reason)
		Number(c, 18, "hold_time", &o.HoldTime)
		return o
	})
}

// kind describes the operations of type T. The function fields takes and returns the operation by
// value, because a pointer would need an allocation.
func kind[T operation.Operation](c *Coder, number protowire.Number, op *operation.Operation, fields func(T) T) {
	switch o, ok := (*op).(T); {
	case !c.decoding && ok:
		c.writeMessage(number, func() { fields(o) })
	case *op == nil && c.reads(number, "operation", protowire.BytesType):
		c.readMessage("operation", func() { o = fields(o) })
		*op = o
	}
}

func leaseFields(c *Coder, l *operation.LeaseName, cause *operation.Cause) {
	String(c, 1, "service", &l.Service)
	String(c, 2, "id", &l.ID)
	String(c, 6, "check", &l.Check)
	Number(c, 9, "index", &l.Index)
	Cause(c, 10, "cause", cause)
}

// ResultFields describes the result of an operation.
func ResultFields(c *Coder, r *operation.Result) {
	Optional(c, 1, "instance", &r.Instance, func(i *registry.Instance) { instanceFields(c, i) })
	Bool(c, 2, "created", &r.Created)
	Bool(c, 3, "changed", &r.Changed)
}

// Cause describes a field with the cause of an operation.
func Cause(c *Coder, number protowire.Number, name string, cause *operation.Cause) {
	message(c, number, name, func() {
		Strings(c, 1, "seen_by", &cause.SeenBy)
		Number(c, 2, "period", &cause.Period)
		Enum(c, 3, "since", &cause.Since, operation.NumPeriodStarts)
	})
}

// Exit describes a field with the exit of a process, which can be nil.
func Exit(c *Coder, number protowire.Number, name string, exit **registry.Exit) {
	Optional(c, number, name, exit, func(e *registry.Exit) {
		Number(c, 1, "status", &e.Status)
		String(c, 2, "signal", &e.Signal)
	})
}

// Client tells who sent a request.
type Client struct {
	Address   string // the IP address
	UserAgent string // what the client says about itself

	// In a secure cluster, Name is the name in the client's token or operator certificate. TokenID is
	// empty for a certificate.
	Name, TokenID string
}

// maxClientBytes limits each string of a [Client].
const maxClientBytes = 256

// Validate returns a [registry.InvalidError] unless the history can store the client.
func (c Client) Validate() error {
	for _, text := range [...]string{c.Address, c.UserAgent, c.Name, c.TokenID} {
		isPlainText := utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
		if len(text) > maxClientBytes || !isPlainText {
			reason := fmt.Sprintf("strings must be valid UTF-8, at most %d bytes long, "+
				"and free of control characters", maxClientBytes)
			return &registry.InvalidError{Field: "by", Reason: reason}
		}
	}
	return nil
}

// Sender describes a field with the client that requested an operation.
func Sender(c *Coder, number protowire.Number, name string, client *Client) {
	message(c, number, name, func() { client.Fields(c) })
}

// Fields describes the encoding of the client.
func (c *Client) Fields(coder *Coder) {
	coder.ShareStrings()
	String(coder, 1, "address", &c.Address)
	String(coder, 2, "user_agent", &c.UserAgent)
	String(coder, 3, "name", &c.Name)
	String(coder, 4, "token_id", &c.TokenID)
}
