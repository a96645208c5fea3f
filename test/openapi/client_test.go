package openapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// The formats of a watch.
const (
	typeLines  = "application/x-ndjson"
	typeEvents = "text/event-stream"
)

// timeout is long, because the machine may be busy.
const timeout = time.Minute

// client sends requests to a node. It fails the test if a request or a response does not match the document.
type client struct {
	t        *testing.T
	document *document
	base     string // without a slash at the end
	http     *http.Client
}

// recordedResponse is a response whose body has been read.
type recordedResponse struct {
	header http.Header
	body   string
}

// field returns a string or a number of a JSON object.
func (r recordedResponse) field(name string) string {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal([]byte(r.body), &fields) // The document has validated the body.
	return strings.Trim(string(fields[name]), `"`)
}

// call sends a request such as "GET /v1/me", and expects a status. Headers are pairs of name and value.
func (c client) call(status int, line, body string, headers ...string) recordedResponse {
	c.t.Helper()
	response, description := c.send(status, line, body, headers...)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err := errors.Join(err, c.document.checkBody(description, response.Header, string(text))); err != nil {
		c.t.Errorf("the response to %s: %v\n%s", line, err, text)
	}
	return recordedResponse{response.Header, string(text)}
}

// send validates all but the body of the response. A request that expects the status 400 must break the document, too.
func (c client) send(status int, line, body string, headers ...string) (*http.Response, element) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	c.t.Cleanup(cancel)
	method, target, _ := strings.Cut(line, " ")
	path, _, _ := strings.Cut(target, "?")
	request, err := http.NewRequestWithContext(ctx, method, c.base+target, strings.NewReader(body))
	op, variables, findErr := c.document.find(method, path)
	if err := errors.Join(err, findErr); err != nil {
		c.t.Fatalf("%s: %v", line, err)
	}
	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	if err := c.document.checkRequest(op, variables, request, body); (err != nil) != (status == 400) {
		c.t.Errorf("the request %s %s expects the status %d, and its validation has the error %v", line, body,
			status, err)
	}
	response, err := c.http.Do(request)
	if err != nil {
		c.t.Fatalf("%s: %v", line, err)
	}
	if response.StatusCode != status {
		text, _ := io.ReadAll(io.LimitReader(response.Body, 500))
		c.t.Fatalf("%s: got %d %s, want %d", line, response.StatusCode, text, status)
	}
	description, err := c.document.checkHeaders(op, response)
	if err != nil {
		c.t.Errorf("the response to %s: %v", line, err)
	}
	return response, description
}

// watch is an open stream of events.
type watch struct {
	client
	format string
	lines  *bufio.Scanner
	schema element // of an event
}

func (c client) watch(format, query string, headers ...string) watch {
	c.t.Helper()
	response, description := c.send(200, "GET /v1/watch?"+query, "", append(headers, "Accept", format)...)
	if got := response.Header.Get("Content-Type"); got != format || description.get("content").get(got).value == nil {
		c.t.Fatalf("the watch has the content type %s, want %s, and that it is documented", got, format)
	}
	return watch{c, format, bufio.NewScanner(response.Body), description.get("content").get(typeLines).child("schema")}
}

// await validates all events up to one of a type, and returns its data.
func (w watch) await(kind string) recordedResponse {
	w.t.Helper()
	for w.lines.Scan() {
		event := recordedResponse{body: w.lines.Text()}
		if w.format == typeEvents {
			event.body = w.readServerSent()
		}
		if err := w.document.checkJSON(w.schema, event.body); err != nil {
			w.t.Errorf("an event: %v\n%s", err, event.body)
		}
		if w.document.seen[event.field("event")+" in "+w.format] = true; event.field("event") == kind {
			return recordedResponse{body: event.field("data")}
		}
	}
	w.t.Fatalf("the watch has ended before an event %s: %v", kind, w.lines.Err())
	return recordedResponse{}
}

// readServerSent returns the fields from the current line to the next empty one as a JSON object.
func (w watch) readServerSent() string {
	var fields []string
	for more := true; more && w.lines.Text() != ""; more = w.lines.Scan() {
		name, value, _ := strings.Cut(w.lines.Text(), ": ")
		if name == "event" {
			value = `"` + value + `"`
		}
		fields = append(fields, fmt.Sprintf("%q: %s", name, value))
	}
	return "{" + strings.Join(fields, ", ") + "}"
}
