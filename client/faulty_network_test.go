package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// faultyNetwork is a transport to the nodes of a cluster that records, delays and loses writes and heartbeats. It has
// no connections, so a thousand clients are cheap. It can't carry a watch.
type faultyNetwork struct {
	*testCluster

	mu    sync.Mutex
	asked []asked
	// called before the node has a request; an error loses the request
	onRequest func(r *http.Request, body string) error
	// called after the node has responded; an error loses the response
	onApplied func(r *http.Request, body string) error
	away      bool // No node accepts connections.
}

// asked is a call that a client has tried.
type asked struct {
	at   time.Time
	path string // with the method
	key  string
}

// withRegistry runs a test in virtual time with a cluster and a client.
func withRegistry(t *testing.T, nodes int, test func(t *testing.T, f *faultyNetwork, c *Client)) {
	synctest.Test(t, func(t *testing.T) {
		f := &faultyNetwork{testCluster: newCluster(t, "C1")}
		for range nodes {
			startNode(t, f.testCluster)
		}
		test(t, f, f.client(t))
	})
}

func (f *faultyNetwork) client(t *testing.T) *Client {
	t.Helper()
	return newClient(t, func(c *Config) { c.InOrder, c.Transport = true, f }, f.nodes...)
}

func (f *faultyNetwork) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// down makes all connections fail.
func (f *faultyNetwork) down(down bool) { f.set(func() { f.away = down }) }

// makeUnresponsive makes nodes accept writes and heartbeats without a response.
func (f *faultyNetwork) makeUnresponsive(nodes ...*testNode) {
	f.set(func() {
		f.onRequest = func(r *http.Request, _ string) error {
			if slices.ContainsFunc(nodes, func(n *testNode) bool { return n.URL == "http://"+r.URL.Host }) {
				return hang(r.Context())
			}
			return nil
		}
	})
}

// count returns the number of calls since a time whose path contains words.
func (f *faultyNetwork) count(words string, since time.Time) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range f.asked {
		if strings.Contains(a.path, words) && !a.at.Before(since) {
			n++
		}
	}
	return n
}

func (f *faultyNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	body := peekBody(r)
	var onRequest, onApplied func(*http.Request, string) error
	f.mu.Lock()
	if r.Method != http.MethodGet {
		f.asked = append(f.asked,
			asked{time.Now(), r.Method + " " + r.URL.Path, r.Header.Get(api.HeaderIdempotencyKey)})
		onRequest, onApplied = f.onRequest, f.onApplied
	}
	away := f.away
	f.mu.Unlock()
	if away {
		return nil, errors.New("connection refused")
	}
	httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{})
	if onRequest != nil {
		if err := onRequest(r, string(body)); err != nil {
			return nil, err
		}
	}
	response := f.deliver(r, body)
	if onApplied != nil {
		if err := onApplied(r, string(body)); err != nil {
			return nil, err
		}
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return response, nil
}

// deliver passes a request to its node.
func (f *faultyNetwork) deliver(r *http.Request, body []byte) *http.Response {
	n := slices.IndexFunc(f.nodes, func(n *testNode) bool { return n.URL == "http://"+r.URL.Host })
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	response := httptest.NewRecorder()
	f.nodes[n].handler.ServeHTTP(response, r)
	return response.Result()
}

// hang waits until the client cancels the request.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func payments(id string) registry.Instance {
	return registry.Instance{Service: "payments", ID: id, Address: "10.0.0.7", Port: 8080}
}

func mustRegister(t *testing.T, c *Client, i registry.Instance, opts ...RegisterOption) *Registration {
	t.Helper()
	r, err := c.Register(t.Context(), i, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
