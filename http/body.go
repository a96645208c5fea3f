package http

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	nethttp "net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
)

// typeForm is the content type that curl sends by default. [handler.checkRequest] refuses forms of other sites.
const typeForm = "application/x-www-form-urlencoded"

// decodeBody decodes the body, which must be a single JSON object without unknown or duplicate fields.
func decodeBody(r *nethttp.Request, v any) error {
	isJSON := func(mediaType string) bool {
		return mediaType == api.TypeJSON || strings.HasPrefix(mediaType, "application/") && strings.HasSuffix(mediaType, "+json")
	}
	if err := checkContentType(r, api.TypeJSON, isJSON); err != nil {
		return err
	}
	body, err := readBody(r)
	if err != nil {
		return err
	}
	if err := checkJSON(body); err != nil {
		return err
	}
	return unmarshal(body, v)
}

// checkContentType returns an error if the body is compressed or has another content type than expected. It accepts requests
// without a type, and [typeForm].
func checkContentType(r *nethttp.Request, expected string, accept func(mediaType string) bool) error {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return api.NewProblem(api.CodeUnsupportedMediaType,
			fmt.Sprintf("Content-Encoding %q is not supported; send the body uncompressed", encoding))
	}
	contentType := r.Header.Get("Content-Type")
	if contentType == "" {
		return nil
	}
	mediaType, _, err := mime.ParseMediaType(contentType)
	if err == nil && (mediaType == typeForm || accept(mediaType)) {
		return nil
	}
	return api.NewProblem(api.CodeUnsupportedMediaType,
		fmt.Sprintf("Content-Type %q is not supported; send %s", contentType, expected))
}

func readBody(r *nethttp.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	if tooMuch, ok := errors.AsType[*nethttp.MaxBytesError](err); ok {
		return nil, tooLarge(tooMuch.Limit)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, fmt.Errorf("%w: the body did not arrive within %s", fault.ErrTimeout, requestTimeout)
	case err != nil:
		return nil, invalid("body", "ended after %d bytes: %v", len(body), err)
	case len(bytes.TrimSpace(body)) == 0:
		return nil, invalid("body", "is empty, but must be a JSON object")
	case !utf8.Valid(body):
		return nil, invalid("body", "is not valid UTF-8")
	}
	return body, nil
}

// checkJSON refuses documents that encoding/json accepts, but that are mistakes: duplicate keys, names of fields in another
// case, zeros that would become defaults, and values other than a single object. It also limits the depth. An error in a batch
// has the position of the operation.
func checkJSON(document []byte) error {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	var open []container
	for first := true; first || len(open) > 0; first = false {
		token, err := decoder.Token()
		if err != nil {
			return syntaxError(err)
		}
		if first && token != json.Delim('{') {
			return invalid("body", "must be a JSON object")
		}
		var parent container
		if n := len(open); n > 0 {
			if err := open[n-1].add(token); err != nil {
				if n > 1 && open[1].path == "operations" {
					return &operation.Error{Position: open[1].elements - 1, Err: err}
				}
				return err
			}
			parent = open[n-1]
		}
		switch token {
		case json.Delim('{'):
			isMap := parent.lastKey == "metadata" || parent.lastKey == "headers"
			open = append(open, container{path: parent.pathOfLast(), keys: make(map[string]bool), expectKey: true, isMap: isMap})
		case json.Delim('['):
			open = append(open, container{path: parent.pathOfLast()})
		case json.Delim('}'), json.Delim(']'):
			open = open[:len(open)-1]
		}
		if len(open) > maxDepth {
			return invalid("body", "is nested deeper than %d levels", maxDepth)
		}
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return invalid("body", "has more data after the JSON object")
	}
	return nil
}

// container is an open object or array in [checkJSON].
type container struct {
	path string // such as "checks[0]"; empty for the document and for an operation of a batch

	// For objects.
	keys      map[string]bool // nil in an array
	expectKey bool            // the next token is a key or the end
	lastKey   string
	isMap     bool // clients choose the keys; otherwise they are names of fields

	elements int // of an array, so far
}

// pathOfLast returns the path of the last value.
func (c *container) pathOfLast() string {
	switch {
	case c.keys == nil && c.path == "operations":
		return ""
	case c.keys == nil && c.elements > 0:
		return fmt.Sprintf("%s[%d]", c.path, c.elements-1)
	case c.path == "":
		return c.lastKey
	default:
		return c.path + "." + c.lastKey
	}
}

// add handles the next token. It returns an error for an invalid key or value.
func (c *container) add(token json.Token) error {
	if c.keys == nil {
		if token != json.Delim(']') {
			c.elements++
		}
		return nil
	}
	if !c.expectKey {
		c.expectKey = true
		return c.checkValue(token)
	}
	key, ok := token.(string)
	if !ok {
		return nil // the end of the object
	}
	if c.keys[key] {
		return invalid("body", "has the key %q twice in one object", key)
	}
	c.keys[key], c.lastKey, c.expectKey = true, key, false
	if !c.isMap && strings.Trim(key, fieldCharacters) != "" {
		return invalid(c.pathOfLast(), "is not a known field")
	}
	return nil
}

// fieldCharacters are the characters in names of fields. encoding/json would accept Port for port.
const fieldCharacters = "abcdefghijklmnopqrstuvwxyz0123456789_"

// checkValue refuses values that decoding would replace: a zero where it stands for a missing field, and null in a map of
// strings. A field that is null is the same as a missing one.
func (c *container) checkValue(value json.Token) error {
	if c.isMap {
		if value == nil {
			return invalid(c.pathOfLast(), "must be a string, not null")
		}
		return nil
	}
	hint, ok := zeroHints[c.lastKey]
	if !ok || strings.HasPrefix(c.path, "calls[") { // Call reports have no defaults.
		return nil
	}
	switch value := value.(type) {
	case json.Number:
		if n, err := value.Float64(); err == nil && n == 0 {
			return invalid(c.pathOfLast(), "must not be 0; %s", hint)
		}
	case string:
		isDuration := c.lastKey == "interval" || c.lastKey == "timeout" || c.lastKey == "deregister_after"
		if d, err := time.ParseDuration(value); isDuration && err == nil && d == 0 {
			return invalid(c.pathOfLast(), "must not be %s; %s", value, hint)
		}
		if value == "" {
			return invalid(c.pathOfLast(), "must not be empty; %s", hint)
		}
	}
	return nil
}

const omitForDefault = "omit it to get the default"

// zeroHints has the fields whose zero value stands for a missing field, and tells what to send instead.
var zeroHints = map[string]string{
	"id":               "only registrations can omit it, to get the default",
	"port":             "use 1 to 65535",
	"weight":           "to take the instance out of the traffic, start a maintenance",
	"deregister_after": "omit it to keep the instance after its lease has expired",

	// Of health checks.
	"name":          omitForDefault,
	"interval":      omitForDefault,
	"timeout":       omitForDefault,
	"rise":          omitForDefault,
	"fall":          omitForDefault,
	"path":          omitForDefault,
	"method":        omitForDefault,
	"expect_status": "omit it to accept 200 to 299",

	"check": "omit it to report the health of the instance itself",
	"to":    "omit it to let the leader choose a node",
}

func syntaxError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return invalid("body", "is incomplete JSON")
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return invalid("body", "is not valid JSON: %v at byte %d", syntax, syntax.Offset)
	}
	return invalid("body", "is not valid JSON: %v", err)
}

// unmarshal decodes a JSON document. Errors name the field and what is expected.
func unmarshal(document []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(v)
	if err == nil {
		return nil
	}
	if wrongType, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		field := wrongType.Field
		if field == "" {
			field = "body"
		}
		return invalid(field, "must be %s, not %s", describeType(wrongType.Type), withArticle(wrongType.Value))
	}
	// The standard library has no type for this error.
	if quoted, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		field, err := strconv.Unquote(quoted)
		if err != nil {
			field = quoted
		}
		return invalid(field, "is not a known field")
	}
	return invalid("body", "%v", err)
}

func describeType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return "a whole number in range"
	case reflect.Slice:
		return "an array"
	default:
		return "an object"
	}
}

func withArticle(value string) string {
	switch {
	case value == "bool":
		return "true or false"
	case value == "object", value == "array":
		return "an " + value
	default:
		return "a " + value
	}
}
