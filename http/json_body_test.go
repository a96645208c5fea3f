package http

import (
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func TestInvalidBody(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	defer f.wantNoWrite()()
	for name, test := range map[string]struct{ body, detail string }{
		"empty":                 {"", "empty"},
		"only space":            {" \n\t", "empty"},
		"form":                  {"address=10.0.0.7&port=80", "JSON"},
		"incomplete":            {`{"address": "10.0.0.7"`, "unexpected end"},
		"null":                  {"null", "object"},
		"array":                 {"[" + minimalInstance + "]", "object"},
		"string":                {`"payments"`, "object"},
		"number":                {"42", "object"},
		"two objects":           {minimalInstance + minimalInstance, "unexpected data"},
		"data after the object": {minimalInstance + " }", "unexpected data"},
		"trailing comma":        {`{"port": 80,}`, "JSON"},
		"comment":               {`{"port": 80 /* http */}`, "JSON"},
		"byte order mark":       {"\ufeff" + minimalInstance, "JSON"},
		"unknown field":         {`{"address": "10.0.0.7", "port": 80, "wieght": 5}`, "wieght"},
		"unknown nested field":  {`{"address": "10.0.0.7", "port": 80, "lease": {"tll": "15s"}}`, "tll"},
		"upper case":            {`{"address": "10.0.0.7", "Port": 80}`, "Port: unknown field"},
		"nested upper case": {
			`{"address": "10.0.0.7", "port": 80, "lease": {"TTL": "15s"}}`, "TTL: unknown field",
		},
		"escaped unknown field": {`{"a\"b\u0000": 1}`, "unknown field"},
		"string for number":     {`{"address": "10.0.0.7", "port": "80"}`, "port: must be an integer"},
		"fraction":              {`{"address": "10.0.0.7", "port": 80.5}`, "port: must be an integer"},
		"huge number":           {`{"address": "10.0.0.7", "port": 1e400}`, "port: must be an integer"},
		"number for string":     {`{"address": 7, "port": 80}`, "address: must be a string, not a number"},
		"array for string":      {`{"address": ["10.0.0.7"], "port": 80}`, "address: must be a string, not an array"},
		"object for array": {
			`{"address": "10.0.0.7", "port": 80, "tags": {}}`, "tags: must be an array, not an object",
		},
		"array for object": {
			`{"address": "10.0.0.7", "port": 80, "metadata": []}`, "metadata: must be an object",
		},
		"boolean for object": {
			`{"address": "10.0.0.7", "port": 80, "lease": true}`, "must be an object, not a boolean",
		},
		"number for duration":  {`{"address": "10.0.0.7", "port": 80, "lease": {"ttl": 15}}`, "15s"},
		"duplicate key":        {`{"address": "10.0.0.7", "port": 80, "port": 81}`, `duplicate key "port"`},
		"duplicate nested key": {`{"metadata": {"a": "1", "b": "2", "a": "3"}}`, `duplicate key "a"`},
		"invalid UTF-8":        {"{\"zone\": \"\xff\"}", "UTF-8"},
		"field in two spellings": {
			`{"address": "10.0.0.7", "port": 80, "lease": {"ttl": "15s", "Ttl": "1h"}}`, "lease.Ttl: unknown field",
		},
		"null in a map": {`{"metadata": {"a": null}}`, "metadata.a: must be a string, not null"},
		"33 levels": {
			strings.Repeat(`{"a":`, 33) + "1" + strings.Repeat("}", 33), "a: unknown field",
		},
		"60,000 levels":          {`{"a":` + strings.Repeat("[", 60_000), "a: unknown field"},
		"deep list":              {`{"tags":` + strings.Repeat("[", 60_000), "max depth"},
		"number as key of a map": {`{"metadata": {"0": 1}}`, "metadata.0: must be a string, not a number"},
		"bad duration":           {`{"checks": [{"interval": "soon"}]}`, "checks[0].interval: invalid duration"},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fixture{t, f.node, f.server}
			f.call("PUT", instance1, test.body).wantFailedWrite(api.CodeInvalidRequest, api.NotApplied, test.detail)
		})
	}
}

// A zero that becomes the default would do the opposite of what the client asked for.
func TestExplicitZeroIsRefused(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	instance := func(fields string) string { return `{"address": "10.0.0.7", "port": 80, ` + fields + `}` }
	for _, test := range []struct{ body, detail string }{
		{`{"address": "10.0.0.7", "port": 0}`, "port: must not be 0"},
		{instance(`"id": ""`), "id: must not be empty"},
		{
			instance(`"weight": 0`),
			"weight: must not be 0; to stop sending traffic to the instance, put it into maintenance",
		},
		{instance(`"weight": -0`), "weight: must not be 0"},
		{instance(`"lease": {"ttl": "0s"}`), "lease.ttl: must be between 1s and 24h"},
		{instance(`"lease": {"ttl": "15s", "deregister_after": "0s"}`), "lease.deregister_after: must not be 0s"},
		{instance(`"checks": [{"type": "tcp"}, {"type": "http", "port": 0}]`), "checks[1].port: must not be 0"},
		{instance(`"checks": [{"type": "http", "name": ""}]`), "checks[0].name: must not be empty"},
		{instance(`"checks": [{"type": "http", "interval": "0s"}]`), "checks[0].interval: must not be 0s"},
		{instance(`"checks": [{"type": "http", "timeout": "0m"}]`), "checks[0].timeout: must not be 0m"},
		{instance(`"checks": [{"type": "http", "rise": 0}]`), "checks[0].rise: must not be 0"},
		{instance(`"checks": [{"type": "http", "fall": 0}]`), "checks[0].fall: must not be 0"},
		{instance(`"checks": [{"type": "http", "path": ""}]`), "checks[0].path: must not be empty"},
		{instance(`"checks": [{"type": "http", "method": ""}]`), "checks[0].method: must not be empty"},
		{instance(`"checks": [{"type": "http", "expect_status": 0}]`), "checks[0].expect_status: must not be 0"},
	} {
		f.call("POST", "/v1/services/payments/instances", test.body).wantProblem(api.CodeInvalidRequest, test.detail)
		batch := `{"operations": [{"deregister": {"service": "a", "id": "b"}}, {"register": ` + test.body + `}]}`
		f.call("POST", "/v1/batch", batch).wantProblem(api.CodeInvalidRequest, "operation 1: ")
	}
	f.call("PUT", instance1+"/health", `{"status": "unhealthy", "check": ""}`).
		wantProblem(api.CodeInvalidRequest, "check: must not")
}

func TestInvalidBodyOfBatchNamesPositionAndField(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for second, detail := range map[string]string{
		`7`:                                  "operations: must be an object, not a number",
		`null`:                               "operations: each operation must have",
		`{"Register": {}}`:                   "Register: unknown field",
		`{"health": {"id": "a", "id": "b"}}`: `health: duplicate key "id"`,
		`{"register": {"tags": ["a", 1]}}`:   "register.tags[1]: must be a string",
		`{"register": {"checks": [{"fall": 0}]}}`: "register.checks[0].fall: must not be 0",
	} {
		batch := `{"operations": [{"deregister": {"service": "a", "id": "b"}}, ` + second + `]}`
		f.call("POST", "/v1/batch", batch).wantProblem(api.CodeInvalidRequest, "operation 1: "+detail)
	}
}

// Clients in other languages send null for what they have not set.
func TestNullIsAMissingField(t *testing.T) {
	f := newFixture(t)
	i := f.put("payments", "0",
		`{"service": null, "id": null, "address": "10.0.0.7", "port": 80, "zone": null, "weight": null,
		"tags": null, "metadata": null, "lease": null,
		"checks": [{"type": "http", "name": "0", "port": null, "rise": null}]}`)
	if i.ID != "0" || i.Weight != registry.DefaultWeight || i.Checks[0].Rise != 1 {
		t.Errorf("got %+v; want the ID 0 and the defaults", i)
	}
}

func TestValidBody(t *testing.T) {
	f := newFixture(t)
	// The same key may occur in several objects, and clients choose the keys of maps.
	f.put("payments", "p1",
		`{"address": "10.0.0.7", "port": 80, "metadata": {"port": "a", "name": "a", "Name": "b", "id": ""},
		"checks": [{"name": "a", "type": "http", "port": 1, "path": "/", "headers": {"X-Probe": "1"}},
			{"name": "b", "type": "tcp", "port": 1}]}`)
	i := f.put("payments", "p2",
		`{"address": "10.0.0.7", "port": 80, "tags": ["größe", "\u6771\u4eac", "🦆", "\ud83d"]}`)
	if got := strings.Join(i.Tags, " "); got != "größe 東京 🦆 \ufffd" {
		t.Errorf("got tags %q, want those that were sent", got)
	}
}

func TestBodySizeIsLimited(t *testing.T) {
	f := newFixture(t)
	pad := func(size int) string { return minimalInstance + strings.Repeat(" ", size-len(minimalInstance)) }
	noWrite := f.wantNoWrite()
	f.call("PUT", instance1, pad(64<<10+1)).wantProblem(api.CodeTooLarge, "64 KiB")
	f.call("PUT", instance1+"/health", pad(64<<10+1)).wantProblem(api.CodeTooLarge)
	f.call("POST", "/v1/batch", pad(1<<20+1)).wantProblem(api.CodeTooLarge, "1024 KiB")
	f.call("POST", "/v1/batch", pad(1<<20)).wantProblem(api.CodeInvalidRequest)

	body := new(endlessBody) // without a Content-Length
	f.serve(httptest.NewRequest("PUT", instance1, body)).wantProblem(api.CodeTooLarge)
	if body.read > 256<<10 {
		t.Errorf("the server read %d bytes; want at most 256 KiB", body.read)
	}
	noWrite()
	f.call("PUT", instance1, pad(64<<10)).wantStatus(201)
}

func TestLongArraysAreRefusedBeforeTheyTakeMemory(t *testing.T) {
	f := newFixture(t)
	many := func(element string) string { return strings.Repeat(element+",", 1_000_000/(len(element)+1)) + element }
	for _, test := range []struct{ path, body, detail string }{
		{"/v1/batch", batchBody(many(`{"register":{}}`)), "operations: must have at most 512"},
		{
			"/v1/batch", batchBody(`{"register":{"checks":[` + many("{}") + `]}}`),
			"operation 0: register.checks: must have at most 16",
		},
		{"/v1/heartbeats", `{"instances":[` + many("{}") + `]}`, "instances: must have at most 10000"},
		{"/v1/heartbeats", `{"calls":[` + many("null") + `]}`, "calls: must have at most 1000"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f.call("POST", test.path, test.body).wantProblem(api.CodeInvalidRequest, test.detail)
		runtime.ReadMemStats(&after)
		if got := (after.TotalAlloc - before.TotalAlloc) >> 20; got > 20 {
			t.Errorf("%.40s allocated %d MiB, want at most 20", test.body, got)
		}
	}
}

type endlessBody struct{ read int }

func (b *endlessBody) Read(p []byte) (int, error) {
	b.read += len(p)
	return len(p), nil
}

func TestInterruptedBody(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for err, code := range map[error]api.Code{
		io.ErrUnexpectedEOF: api.CodeInvalidRequest,
		fmt.Errorf("read tcp: %w", os.ErrDeadlineExceeded): api.CodeTimeout,
	} {
		f.serve(httptest.NewRequest("PUT", instance1, iotest.ErrReader(err))).wantFailedWrite(code, api.NotApplied)
	}
}

func TestContentType(t *testing.T) {
	f := newFixture(t)
	for _, header := range []string{
		"Content-Type: application/json", "Content-Type: Application/JSON; charset=utf-8",
		"Content-Type: application/vnd.muster+json", "Content-Type: application/x-www-form-urlencoded",
		"Content-Encoding: identity",
	} {
		f.call("PUT", instance1, minimalInstance, header).wantStatus(201)
		f.deregister("payments", "payments-1")
	}
	defer f.wantNoWrite()()
	for _, mediaType := range []string{
		"text/plain", "text/json", "multipart/form-data; boundary=x", "application/yaml", "json", ";",
	} {
		f.call("PUT", instance1, minimalInstance, "Content-Type: "+mediaType).
			wantProblem(api.CodeUnsupportedMediaType, "application/json")
	}
	for _, encoding := range []string{"gzip", "deflate", "br", "gzip, identity"} {
		f.call("PUT", instance1, minimalInstance, "Content-Encoding: "+encoding).
			wantProblem(api.CodeUnsupportedMediaType)
	}
}
