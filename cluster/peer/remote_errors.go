package peer

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
)

// EncodedError is an error in flight to another node, as JSON.
type EncodedError struct {
	Text     string   `json:"text"`
	Code     api.Code `json:"code"`
	Position *int     `json:"position,omitempty"` // of an [operation.Error]
	Index    uint64   `json:"index,omitempty"`    // see [fault.IndexOf]
	Unknown  bool     `json:"unknown,omitempty"`  // see [fault.IsUnknown]
}

// EncodeError returns an error, which must not be nil, in the form that another node can decode.
func EncodeError(err error) EncodedError {
	e := EncodedError{
		Text:    err.Error(),
		Code:    api.ErrorCode(err),
		Index:   fault.IndexOf(err),
		Unknown: fault.IsUnknown(err),
	}
	if op, ok := errors.AsType[*operation.Error](err); ok {
		e.Position = &op.Position
	}
	return e
}

func decodeError(b []byte) error {
	e := new(EncodedError)
	if err := json.Unmarshal(b, e); err != nil {
		return fmt.Errorf("%w: malformed error reply: %w", ErrNoResponse, err)
	}
	return e.Decode()
}

// Decode returns the equivalent error on this node, or nil if e is nil.
func (e *EncodedError) Decode() error {
	if e == nil {
		return nil
	}
	remote := &remoteError{text: e.Text}
	if e.Code != api.CodeInternal {
		remote.kind = e.Code.Err()
	}
	if e.Position != nil {
		remote.kind = &operation.Error{Position: *e.Position, Err: remote.kind}
	}
	if e.Index > 0 {
		remote.kind = fault.AtIndex(remote.kind, e.Index)
	}
	if e.Unknown {
		remote.kind = fault.Unknown(remote.kind)
	}
	return remote
}

// remoteError is an error of another node: its message, and an error of the same kind.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }

func (e *remoteError) Unwrap() error { return e.kind }
