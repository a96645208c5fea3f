// Package strictjson decodes the API's JSON documents with strict validation. It is used by both
// the server and 'muster apply', so files are held to the same rules as requests.
package strictjson

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// Decode decodes one JSON object into v. It refuses unknown and duplicate fields, and a zero that
// would stand for a missing field. The error is or wraps a [registry.InvalidError]. The caller must
// have checked that the body is valid UTF-8.
func Decode(body []byte, v any) error {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(body), options)
	if decoder.PeekKind() != '{' {
		return invalid("body", "must be a JSON object")
	}
	if err := json.UnmarshalDecode(decoder, v); err != nil {
		return explainJSON(err)
	}
	if _, err := decoder.ReadToken(); !errors.Is(err, io.EOF) {
		return invalid("body", "unexpected data after the JSON object")
	}
	return nil
}

// options add to the defaults of the library, which matches names exactly and refuses duplicates.
var options = json.JoinOptions(
	json.RejectUnknownMembers(true),
	allowLoneSurrogates,
	json.WithUnmarshalers(json.JoinUnmarshalers(
		json.UnmarshalFromFunc(refuseZero[string]),
		json.UnmarshalFromFunc(refuseZero[int]),
		json.UnmarshalFromFunc(refuseZero[float64]),
		json.UnmarshalFromFunc(refuseZero[registry.Duration]),
		limitElements[api.BatchOperation](api.MaxOperations),
		limitElements[api.Heartbeat](api.MaxHeartbeats),
		limitElements[api.CallReport](callreport.MaxReports),
		limitElements[api.TryReport](callreport.MaxTryReports),
		limitElements[api.InstanceFailures](callreport.MaxInstances),
		limitElements[registry.Check](registry.MaxChecks),
		limitElements[registry.Route](registry.MaxRoutes),
	)),
)

// limitElements stops the decoding at the first element of an array that exceeds the limit. The
// validation would be too late: the three bytes "{}," become a whole struct, so one body could take
// hundreds of megabytes.
func limitElements[T any](limit int64) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(decoder *jsontext.Decoder, _ *T) error {
		if kind, decoded := decoder.StackIndex(decoder.StackDepth()); kind == '[' && decoded >= limit {
			array := decoder.StackPointer().Parent()
			return invalidAt(array, "must have at most %d elements, got %d or more", limit, limit+1)
		}
		return errors.ErrUnsupported // The library decodes the element.
	})
}

// allowLoneSurrogates decodes an escape such as \ud83d as U+FFFD.
// Clients that use UTF-16 send such an escape if they cut an output in the middle of a character.
var allowLoneSurrogates = jsontext.AllowInvalidUTF8(true)

// refuseZero decodes a value. It refuses a zero where it stands for a missing field, and null in a
// map. A field that is null is the same as a missing one.
func refuseZero[T comparable](decoder *jsontext.Decoder, v *T) error {
	value, err := decoder.ReadValue()
	if err != nil {
		return err
	}
	var zero T
	if err := json.Unmarshal(value, v, allowLoneSurrogates); err != nil || *v != zero {
		return err
	}

	at := decoder.StackPointer()
	hint := zeroHints[at.LastToken()]
	null := value.Kind() == 'n'
	inMap := isMap(at.Parent().LastToken())
	switch {
	case null && inMap:
		return fmt.Errorf("must be %s, not null", describeType(reflect.TypeFor[T]()))
	case null, inMap, hint == "", jsontext.Pointer("/calls").Contains(at): // Call reports have no defaults.
		return nil
	case isTimeoutOfRoute(at): // 0 turns it off.
		return nil
	case value.Kind() == '0':
		return fmt.Errorf("must not be 0; %s", hint)
	default:
		return fmt.Errorf("must not be %s; %s", cmp.Or(strings.Trim(string(value), `"`), "empty"), hint)
	}
}

func isTimeoutOfRoute(at jsontext.Pointer) bool {
	return at.LastToken() == "timeout" && at.Parent().Parent().LastToken() == "routes"
}

// isMap reports whether clients choose the keys within a field.
func isMap(field string) bool {
	switch field {
	case "metadata", "headers", "split":
		return true
	default:
		return false
	}
}

const omitForDefault = "omit it to use the default"

// zeroHints has the fields whose zero value stands for a missing field, and tells what to send
// instead.
var zeroHints = map[string]string{
	"id":               "when registering an instance, omit it to use the default ID",
	"port":             "use a port between 1 and 65535",
	"weight":           "to stop sending traffic to the instance, put it into maintenance",
	"deregister_after": "omit it to keep the instance registered after its lease expires",

	// The fields of health checks.
	"name":          omitForDefault,
	"interval":      omitForDefault,
	"timeout":       omitForDefault,
	"rise":          omitForDefault,
	"fall":          omitForDefault,
	"path":          omitForDefault,
	"method":        omitForDefault,
	"expect_status": "omit it to accept any 2xx status",

	"try_timeout": omitForDefault,

	"check": "omit it to report the health of the instance itself",
	"to":    "omit it to let the leader choose a node",
}

// explainJSON turns an error of the library into one that names the field and what is expected.
func explainJSON(err error) error {
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		switch {
		case errors.Is(e.Err, registry.ErrInvalid): // from limitElements
			return e.Err
		case errors.Is(e.Err, json.ErrUnknownName):
			return invalidAt(e.JSONPointer, "unknown field")
		case e.Err == nil, errors.Is(e.Err, strconv.ErrSyntax), errors.Is(e.Err, strconv.ErrRange):
			got := cmp.Or(string(e.JSONValue), kindNames[e.JSONKind])
			return invalidAt(e.JSONPointer, "must be %s, not %s", describeType(e.GoType), got)
		default:
			return invalidAt(e.JSONPointer, "%v", e.Err)
		}
	}
	e, ok := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case !ok, errors.Is(err, io.ErrUnexpectedEOF):
		return invalid("body", "unexpected end of JSON input")
	case errors.Is(err, jsontext.ErrDuplicateName):
		return invalidAt(e.JSONPointer.Parent(), "duplicate key %q", e.JSONPointer.LastToken())
	default:
		return invalid("body", "invalid JSON: %v at byte %d", e.Err, e.ByteOffset)
	}
}

// invalidAt returns an error for a field such as "checks[0].port".
// An error in a batch has the position of the operation.
func invalidAt(at jsontext.Pointer, format string, args ...any) error {
	var field, previous string
	position := -1
	for token := range at.Tokens() {
		switch n, err := strconv.Atoi(token); {
		case field == "":
			field = token
		case err != nil || isMap(previous):
			field += "." + token
		case field == "operations":
			field = ""
			position = n
		default:
			field += "[" + token + "]"
		}
		previous = token
	}
	if position >= 0 {
		return &operation.Error{Position: position, Err: invalid(cmp.Or(field, "operations"), format, args...)}
	}
	return invalid(cmp.Or(field, "body"), format, args...)
}

func describeType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Int64:
		return "an integer (int64)"
	case reflect.Uint64:
		return "an integer (uint64)"
	case reflect.Float64:
		return "a number"
	case reflect.Slice:
		return "an array"
	default:
		return "an object"
	}
}

var kindNames = map[jsontext.Kind]string{
	'"': "a string", '0': "a number", 't': "a boolean", 'f': "a boolean", '[': "an array", '{': "an object",
}

func invalid(field, format string, args ...any) error {
	return &registry.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}
