package http

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// fixture is a server with a node in memory. Its requests call the handler directly.
type fixture struct {
	testing.TB
	node   *testNode
	server *Server
}

func newFixture(t testing.TB, options ...func(*node.Config)) *fixture {
	return newFixtureWith(t, Config{}, options...)
}

// newFixtureWith sets the node of the configuration.
func newFixtureWith(t testing.TB, c Config, options ...func(*node.Config)) *fixture {
	t.Helper()
	node := newTestNode(t, options...)
	c.Node, c.Metrics = node.Node, cmp.Or(c.Metrics, prometheus.NewRegistry())
	c.Metrics.MustRegister(c.Node.Metrics()...)
	server, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t, node, server}
}

// Limits of package node that docs/reference/api-concepts.md promises, or that decide when a response comes.
const (
	writeTimeout        = 15 * time.Second
	queryTimeout        = 10 * time.Second
	leaderContactWait   = time.Second
	commitIndexInterval = 250 * time.Millisecond
	bookmarkInterval    = 15 * time.Second
	updateInterval      = 20 * time.Millisecond
	updateBurst         = 10
	maxWatchedServices  = 1000
	maxUserAgent        = 100
)

const (
	// instance1 is the path of the instance that most tests use.
	instance1 = "/v1/services/payments/instances/payments-1"

	// minimalInstance is the smallest valid body of a registration.
	minimalInstance = `{"address": "10.0.0.7", "port": 8080}`
)

// call sends a request. A header is "Name: value".
func (f *fixture) call(method, target, body string, headers ...string) result {
	f.Helper()
	r, err := parseRequest(method, target, body, headers...)
	if err != nil {
		f.Fatalf("%s %s: %v", method, target, err)
	}
	return f.serve(r)
}

func (f *fixture) get(target string, headers ...string) result {
	f.Helper()
	return f.call("GET", target, "", headers...)
}

func (f *fixture) serve(r *nethttp.Request) result {
	w := httptest.NewRecorder()
	f.server.Handler().ServeHTTP(w, r)
	return result{w, f}
}

// parseRequest returns the request that a server would read from a connection.
func parseRequest(method, target, body string, headers ...string) (*nethttp.Request, error) {
	headers = append(headers, "Host: node.example", fmt.Sprintf("Content-Length: %d", len(body)))
	text := fmt.Sprintf("%s %s HTTP/1.1\r\n%s\r\n\r\n%s", method, target, strings.Join(headers, "\r\n"), body)
	return nethttp.ReadRequest(bufio.NewReader(strings.NewReader(text)))
}

// put registers an instance.
func (f *fixture) put(service, id, body string) registry.Instance {
	f.Helper()
	r := f.call("PUT", api.PathInstance(service, id), body)
	if r.Code != 200 && r.Code != 201 {
		f.Fatalf("status %d, want 200 or 201: %s", r.Code, r.Body)
	}
	return decode[registry.Instance](r)
}

// register registers minimal instances without a request.
func (f *fixture) register(service string, ids ...string) {
	f.Helper()
	for _, id := range ids {
		i := registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: 8080}
		f.apply(operation.Register{Instance: i.Normalize()})
	}
}

func (f *fixture) deregister(service string, ids ...string) {
	f.Helper()
	for _, id := range ids {
		f.apply(operation.Deregister{Service: service, ID: id})
	}
}

func (f *fixture) apply(ops ...operation.Operation) {
	f.Helper()
	if _, err := f.node.apply(ops...); err != nil {
		f.Fatal(err)
	}
}

// wantNoWrite returns a function that fails the test if the state has changed since the call of wantNoWrite.
func (f *fixture) wantNoWrite() func() {
	before := f.node.Machine.State().Hash()
	return func() {
		f.Helper()
		if after := f.node.Machine.State().Hash(); after != before {
			f.Errorf("the hash of the state changed from %s to %s, want no change", before, after)
		}
	}
}

// result is the response to a request.
type result struct {
	*httptest.ResponseRecorder
	t testing.TB
}

func (r result) wantStatus(status int) result {
	r.t.Helper()
	if r.Code != status {
		r.t.Fatalf("status %d, want %d: %s", r.Code, status, r.Body)
	}
	return r
}

func (r result) wantHeader(name, want string) {
	r.t.Helper()
	if got := r.Header().Get(name); got != want {
		r.t.Errorf("header %s: got %q, want %q", name, got, want)
	}
}

func (r result) wantBody(want string) {
	r.t.Helper()
	if got := r.Body.String(); got != want+"\n" {
		r.t.Errorf("got %s, want %s", got, want)
	}
}

// wantProblem expects a problem document with a code, and with the words in its detail.
func (r result) wantProblem(code api.Code, words ...string) api.Problem {
	r.t.Helper()
	p := r.problem()
	if p.Code != code || r.Code != code.Status() {
		r.t.Fatalf("got %d %s, want %s: %s", r.Code, p.Code, code, p.Detail)
	}
	if retryAfter := r.Header().Get("Retry-After"); (retryAfter != "") != code.Retryable() {
		r.t.Errorf("%s has the header Retry-After: %q; want it exactly if the code is retryable", code, retryAfter)
	}
	for _, word := range words {
		if !strings.Contains(p.Detail, word) {
			r.t.Errorf("%q is missing in the detail: %s; want it there", word, p.Detail)
		}
	}
	return p
}

// wantFailedWrite is wantProblem for a write. It also compares the outcome.
func (r result) wantFailedWrite(code api.Code, outcome api.Outcome, words ...string) {
	r.t.Helper()
	if p := r.wantProblem(code, words...); p.Outcome != outcome {
		r.t.Errorf("%s: got outcome %q, want %q", code, p.Outcome, outcome)
	}
}

func (r result) problem() api.Problem {
	r.t.Helper()
	if mediaType := r.Header().Get("Content-Type"); mediaType != api.TypeProblem {
		r.t.Fatalf("status %d with type %q: %s; want a problem document", r.Code, mediaType, r.Body)
	}
	p := decode[api.Problem](r)
	if p.Type != "about:blank" || p.Title == "" || p.Status != r.Code || p.Detail == "" {
		r.t.Errorf("incomplete problem: %s; want type, title, status and detail", r.Body)
	}
	return p
}

// wantCommonHeaders expects the headers that every response has.
func (r result) wantCommonHeaders() {
	r.t.Helper()
	for name, want := range map[string]string{
		api.HeaderNode: "n1", api.HeaderCluster: "01CLUSTER", api.HeaderLeader: "http://n1.example:7300",
		"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff",
	} {
		r.wantHeader(name, want)
	}
	if r.Header().Get(api.HeaderIndex) == "" {
		r.t.Errorf("the header %s is missing; want it in every response", api.HeaderIndex)
	}
}

func decode[T any](r result) T {
	r.t.Helper()
	var v T
	d := json.NewDecoder(strings.NewReader(r.Body.String()))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil {
		r.t.Fatalf("%v: %s; want the JSON of a %T", err, r.Body, v)
	}
	return v
}

// network is a server with connections in memory, so that synctest can advance the time.
type network struct {
	*fixture
	connect func(ctx context.Context, network, address string) (net.Conn, error)
	client  *nethttp.Client
	served  chan error // the result of Serve
}

// testNetwork runs a test with virtual time and a listening server.
func testNetwork(t *testing.T, test func(t *testing.T, n *network), options ...func(*node.Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		pipes := new(memnet.Network)
		listener := pipes.Listen()
		connect := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return pipes.DialContext(ctx, network, listener.Addr().String())
		}
		transport := &nethttp.Transport{DialContext: connect}
		n := &network{newFixture(t, options...), connect, &nethttp.Client{Transport: transport}, make(chan error, 1)}
		go func() { n.served <- n.server.Serve(listener) }()
		defer func() {
			transport.CloseIdleConnections()
			_ = n.server.Shutdown(t.Context())
		}()
		test(t, n)
	})
}

// send sends a request through the HTTP client and reads the whole response.
func (n *network) send(method, target, body string) result {
	n.Helper()
	r, err := nethttp.NewRequest(method, "http://node.example"+target, strings.NewReader(body))
	if err != nil {
		n.Fatal(err)
	}
	response, err := n.client.Do(r)
	if err != nil {
		n.Errorf("%s %s: %v", method, target, err)
		return result{httptest.NewRecorder(), n}
	}
	return n.record(response)
}

// dial opens a connection and writes text to it.
func (n *network) dial(text string) net.Conn {
	n.Helper()
	conn, err := n.connect(n.Context(), "", "")
	if err != nil {
		n.Fatal(err)
	}
	if _, err := io.WriteString(conn, text); err != nil {
		n.Fatal(err)
	}
	return conn
}

// readResponse reads a connection until the server closes it, and returns the first response.
func (n *network) readResponse(conn net.Conn) result {
	n.Helper()
	text, err := io.ReadAll(conn)
	if err != nil {
		n.Fatal(err)
	}
	response, err := nethttp.ReadResponse(bufio.NewReader(strings.NewReader(string(text))), nil)
	if err != nil {
		n.Fatalf("%v: %q; want an HTTP response", err, text)
	}
	return n.record(response)
}

func (n *network) record(response *nethttp.Response) result {
	n.Helper()
	w := httptest.NewRecorder()
	w.Code = response.StatusCode
	maps.Copy(w.Header(), response.Header)
	_, err := io.Copy(w.Body, response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		n.Errorf("read the body: %v", err)
	}
	return result{w, n}
}

// wantDuration expects that virtual time has passed since start.
func wantDuration(t testing.TB, start time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(start); got != want {
		t.Errorf("took %s, want %s", got, want)
	}
}
