package consul

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/node"
)

// call is one request.
type call struct {
	*API
	request  *http.Request
	caller   node.Caller
	route    string // the path of the route
	argument string // the rest of the request's path
	params   url.Values
	body     []byte
	header   http.Header // of the response

	filter *filter // nil unless the request has one
}

// Response is the status, content type and body of a response.
// The body may be shared, and may be empty.
type Response struct {
	Status      int
	ContentType string
	Body        []byte
}

func jsonResponse(body []byte) Response {
	return Response{Status: http.StatusOK, ContentType: api.TypeJSON, Body: body}
}

func textResponse(status int, text string) Response {
	return Response{Status: status, ContentType: "text/plain; charset=utf-8", Body: []byte(text)}
}

// refusal is an error with the status that Consul has for it.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) error {
	return &refusal{status: status, text: fmt.Sprintf(format, args...)}
}

func badRequest(format string, args ...any) error {
	return refuse(http.StatusBadRequest, format, args...)
}

// ResponseFor returns the response for an error of package node. It chooses the status and the text
// for Consul's clients. They retry after the status 500, and recognize some error messages. They
// give up after 400. They take 401 to mean that the cluster does not use tokens, so a missing or
// wrong token gets 403.
func ResponseFor(p *api.Problem) Response {
	cause := strings.TrimPrefix(p.Detail, strings.ToLower(p.Title)+": ")
	switch p.Code {
	case api.CodeUnauthorized, api.CodeForbidden:
		return textResponse(http.StatusForbidden, "Permission denied: "+cause)
	case api.CodeNoLeader:
		return textResponse(http.StatusInternalServerError, "No cluster leader: "+cause)
	case api.CodeInvalidRequest, api.CodeTooLarge, api.CodeRateLimited, api.CodeOverloaded, api.CodeNotReady:
		return textResponse(p.Status, p.Detail)
	default:
		return textResponse(http.StatusInternalServerError, p.Detail)
	}
}

// finish turns a refusal into a response, and indents JSON if the request asks for it.
func (c *call) finish(response Response, err error) (Response, error) {
	if r, ok := errors.AsType[*refusal](err); ok {
		return textResponse(r.status, escape.Line(r.text)), nil
	}
	if err != nil {
		return response, err
	}
	if response.ContentType != api.TypeJSON || !c.params.Has("pretty") {
		return response, nil
	}

	// Indenting multiplies the size by about this factor for a list of empty strings that is nested
	// as deep as tags.
	const growth = 6
	if err := c.caller.Reserve(nil, growth*len(response.Body)); err != nil {
		return response, err
	}

	indented := jsontext.Value(slices.Clone(response.Body))
	err = c.compute(func(context.Context) error {
		return indented.Indent(jsontext.WithIndent("    "))
	})
	indented = append(indented, '\n')
	response.Body = indented
	return response, err
}

func (c *call) compute(work func(context.Context) error) error {
	return c.node.Compute(c.request.Context(), c.caller, work)
}

// encode returns v as JSON. Missing lists and maps are empty, not null.
func encode(v any) []byte {
	encoded, err := json.Marshal(v, json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic(fmt.Sprintf("encode %T: %v", v, err)) // Encoding can't fail for the types of this package.
	}
	return encoded
}

// respond returns v as a JSON response. It charges the memory to the caller only after encoding, so
// v must be small. Use a [list] for a response that grows with the state.
func (c *call) respond(v any) (Response, error) {
	body := encode(v)
	return jsonResponse(body), c.caller.Reserve(nil, len(body))
}

// flag returns a boolean parameter. A parameter that is present without a value, as in ?passing, is
// true.
func (c *call) flag(name string) (bool, error) {
	if text := c.params.Get(name); text != "" {
		value, err := strconv.ParseBool(text)
		if err != nil {
			return false, badRequest("Invalid value for ?%s: %.100q", name, text)
		}
		return value, nil
	}
	return c.params.Has(name), nil
}

// duration is a string with a unit or a number of nanoseconds in a request, and a string in a
// response.
type duration time.Duration

func (d duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

func (d *duration) UnmarshalJSON(b []byte) error {
	var nanoseconds float64
	if json.Unmarshal(b, &nanoseconds) == nil {
		const limit = 1 << 62 // keeps the conversion to int64 from overflowing
		*d = duration(max(min(nanoseconds, limit), -limit))
		return nil
	}

	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return err
	}
	parsed, err := time.ParseDuration(cmp.Or(text, "0"))
	*d = duration(parsed)
	return err
}
