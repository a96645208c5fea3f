package codec

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// IdempotencyRecord has the result of a write with an idempotency key, so that the same write can get the same result again.
// It has codes instead of texts, because two versions of this program may use different texts, and the hash of the state
// covers the record.
type IdempotencyRecord struct {
	Key     string
	Request RequestHash // of the operations
	Index   uint64      // of the log entry with the write

	Error           ErrorCode // 0 if the write was applied
	FailedOperation int       // the position of the operation that caused the error
	Effects         []Effect  // of each operation; empty after an error
}

// RequestHash is the first half of a SHA-256.
type RequestHash [16]byte

// Effect is a [operation.Result] without the instance.
type Effect uint8

// The bits of an Effect.
const (
	EffectCreated Effect = 1 << iota
	EffectChanged
)

// EffectOf returns the effect in a result.
func EffectOf(r operation.Result) (e Effect) {
	if r.Created {
		e |= EffectCreated
	}
	if r.Changed {
		e |= EffectChanged
	}
	return e
}

// Result returns a result with this effect and an instance.
func (e Effect) Result(i *registry.Instance) operation.Result {
	return operation.Result{Instance: i, Created: e&EffectCreated != 0, Changed: e&EffectChanged != 0}
}

// ErrorCode identifies an error of package registry. The numbers are stored, so they must not change.
type ErrorCode uint64

// The error codes.
const (
	CodeInvalid ErrorCode = iota + 1
	CodeServiceNotFound
	CodeInstanceNotFound
	CodeCheckNotFound
	CodePreconditionFailed
	CodeSuperseded
)

var codedErrors = [...]error{
	CodeInvalid:            registry.ErrInvalid,
	CodeServiceNotFound:    registry.ErrServiceNotFound,
	CodeInstanceNotFound:   registry.ErrInstanceNotFound,
	CodeCheckNotFound:      registry.ErrCheckNotFound,
	CodePreconditionFailed: registry.ErrPreconditionFailed,
	CodeSuperseded:         registry.ErrSuperseded,
}

// ErrorCodeOf returns the code of an error, or [CodeInvalid] for an unknown error.
func ErrorCodeOf(err error) ErrorCode {
	for code, coded := range codedErrors {
		if coded != nil && errors.Is(err, coded) {
			return ErrorCode(code)
		}
	}
	return CodeInvalid
}

// Err returns the error with this code, or nil for 0.
func (c ErrorCode) Err() error { return codedErrors[c] }

const (
	// Field 1 is reserved for the identity of the client.
	recordKey             protowire.Number = 2
	recordRequest         protowire.Number = 3
	recordIndex           protowire.Number = 4
	recordError           protowire.Number = 5
	recordFailedOperation protowire.Number = 6
	recordEffect          protowire.Number = 7 // one for each operation, even if it is zero
)

// AppendIdempotencyRecord appends an encoded record to b.
func AppendIdempotencyRecord(b []byte, r *IdempotencyRecord) []byte {
	b = appendText(b, recordKey, r.Key)
	b = appendText(b, recordRequest, string(r.Request[:]))
	b = appendNumber(b, recordIndex, r.Index)
	b = appendNumber(b, recordError, r.Error)
	b = appendNumber(b, recordFailedOperation, r.FailedOperation)
	for _, e := range r.Effects {
		b = protowire.AppendVarint(protowire.AppendTag(b, recordEffect, protowire.VarintType), uint64(e))
	}
	return b
}

// DecodeIdempotencyRecord decodes what [AppendIdempotencyRecord] has appended.
func DecodeIdempotencyRecord(b []byte) (*IdempotencyRecord, error) {
	r := new(IdempotencyRecord)
	err := newMessage(b).each(func(f Field) error {
		switch f.Number {
		case recordKey:
			return decodeText(f, "key", &r.Key)
		case recordRequest:
			if len(f.Bytes) != copy(r.Request[:], f.Bytes) || len(f.Bytes) != len(r.Request) {
				return fmt.Errorf("request: byte %d: the hash has %d bytes", f.offset, len(f.Bytes))
			}
		case recordIndex:
			return decodeNumber(f, "index", &r.Index)
		case recordError:
			return decodeEnum(f, "error", &r.Error, len(codedErrors))
		case recordFailedOperation:
			return decodeNumber(f, "failed_operation", &r.FailedOperation)
		case recordEffect:
			r.Effects = append(r.Effects, Effect(f.Varint))
			return f.check("effect", protowire.VarintType)
		}
		return nil
	})
	if err == nil && r.Key == "" {
		err = errors.New("the key is missing")
	}
	if err != nil {
		return nil, corrupt(err)
	}
	return r, nil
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
	b = appendText(b, clientAddress, c.Address)
	return endMessage(appendText(b, clientUserAgent, c.UserAgent), start, number)
}

// DecodeClient decodes the value of the field that [AppendClient] has appended.
func DecodeClient(b []byte) (Client, error) {
	var c Client
	err := newMessage(b).each(c.decode)
	return c, corrupt(err)
}

func (c *Client) decode(f Field) error {
	switch f.Number {
	case clientAddress:
		return decodeText(f, "address", &c.Address)
	case clientUserAgent:
		return decodeText(f, "user_agent", &c.UserAgent)
	}
	return nil
}

// Transition is a change of an instance, for its history. If the condition stays the same, it is an update.
type Transition struct {
	Service, ID string
	Index       uint64 // of the log entry
	Time        int64  // when the leader proposed the entry, in nanoseconds since 1970
	From, To    operation.Condition
	Cause       *Cause // transitions may share it
}

// IsUpdate reports whether something else than the condition has changed, such as the port of the instance.
func (t *Transition) IsUpdate() bool { return t.From == t.To }

// Cause is the reason for a transition.
type Cause struct {
	Rule  operation.Rule
	By    Client // who requested the change; zero if the registry decided it
	Term  uint64 // in which the entry was committed
	Check string // the name of the check that was reported; empty for the whole instance
	operation.Cause
}

// Equal reports whether two causes are equal.
func (c *Cause) Equal(other *Cause) bool {
	return c.Rule == other.Rule && c.By == other.By && c.Term == other.Term && c.Check == other.Check &&
		c.Evidence == other.Evidence && slices.Equal(c.SeenBy, other.SeenBy) && slices.Equal(c.Changes, other.Changes)
}

const (
	transitionService protowire.Number = 1
	transitionID      protowire.Number = 2
	transitionIndex   protowire.Number = 3
	transitionTime    protowire.Number = 4
	transitionFrom    protowire.Number = 5
	transitionTo      protowire.Number = 6
	transitionRule    protowire.Number = 7
	transitionTerm    protowire.Number = 8
	transitionCheck   protowire.Number = 9
	transitionCause   protowire.Number = 10
	transitionBy      protowire.Number = 11
)

// AppendTransition appends an encoded transition to b.
func AppendTransition(b []byte, t *Transition) []byte {
	b = appendText(b, transitionService, t.Service)
	b = appendText(b, transitionID, t.ID)
	b = appendNumber(b, transitionIndex, t.Index)
	b = appendNumber(b, transitionTime, t.Time)
	b = appendNumber(b, transitionFrom, t.From)
	b = appendNumber(b, transitionTo, t.To)
	b = appendNumber(b, transitionRule, t.Cause.Rule)
	b = appendNumber(b, transitionTerm, t.Cause.Term)
	b = appendText(b, transitionCheck, t.Cause.Check)
	b = appendCause(b, transitionCause, t.Cause.Cause)
	return AppendClient(b, transitionBy, t.Cause.By)
}

// DecodeTransition decodes what [AppendTransition] has appended.
func DecodeTransition(b []byte) (*Transition, error) {
	t := &Transition{Cause: new(Cause)}
	err := newMessage(b).each(func(f Field) error {
		switch f.Number {
		case transitionService:
			return decodeText(f, "service", &t.Service)
		case transitionID:
			return decodeText(f, "id", &t.ID)
		case transitionIndex:
			return decodeNumber(f, "index", &t.Index)
		case transitionTime:
			return decodeNumber(f, "time", &t.Time)
		case transitionFrom:
			return decodeEnum(f, "from", &t.From, int(operation.NumConditions))
		case transitionTo:
			return decodeEnum(f, "to", &t.To, int(operation.NumConditions))
		case transitionRule:
			return decodeEnum(f, "rule", &t.Cause.Rule, int(operation.NumRules))
		case transitionTerm:
			return decodeNumber(f, "term", &t.Cause.Term)
		case transitionCheck:
			return decodeText(f, "check", &t.Cause.Check)
		case transitionCause:
			return decodeCause(f, &t.Cause.Cause)
		case transitionBy:
			return f.message("by", t.Cause.By.decode)
		}
		return nil
	})
	if err == nil && (t.Service == "" || t.ID == "" || t.Cause.Rule == 0) {
		err = errors.New("the instance or the rule is missing")
	}
	if err != nil {
		return nil, corrupt(err)
	}
	return t, nil
}

const (
	retainedService protowire.Number = 1
	retainedID      protowire.Number = 2
	retainedReason  protowire.Number = 3
	retainedUntil   protowire.Number = 4
)

// AppendRetained appends the encoded maintenance of a deregistered instance to b.
func AppendRetained(b []byte, m *catalog.RetainedMaintenance) []byte {
	b = appendText(b, retainedService, m.Service)
	b = appendText(b, retainedID, m.ID)
	b = appendText(b, retainedReason, m.Reason)
	return appendNumber(b, retainedUntil, m.Until)
}

// DecodeRetained decodes what [AppendRetained] has appended.
func DecodeRetained(b []byte) (*catalog.RetainedMaintenance, error) {
	m := new(catalog.RetainedMaintenance)
	err := newMessage(b).each(func(f Field) error {
		switch f.Number {
		case retainedService:
			return decodeText(f, "service", &m.Service)
		case retainedID:
			return decodeText(f, "id", &m.ID)
		case retainedReason:
			return decodeText(f, "reason", &m.Reason)
		case retainedUntil:
			return decodeNumber(f, "until", &m.Until)
		}
		return nil
	})
	return m, corrupt(err)
}
