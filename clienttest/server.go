// Package clienttest provides an in-memory registry for testing applications built on the client
// package.
//
// A [Server] implements the same HTTP API, leases and drains as a real node, but keeps all state in
// memory and starts within milliseconds. It does not run health checks; each check keeps the status
// that was last reported for it. Calls that reconfigure the cluster return an error.
//
// This package links in most of the Muster server, so import it only from tests. Its functions
// panic on error, as in [net/http/httptest].
package clienttest

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// maxWait limits how long a change waits until the clients have it. Without a limit, a test could
// wait for itself: the goroutine that makes the change may be the one that reads the watch.
const maxWait = time.Second

// Server is a single-node, in-memory registry. It is safe for concurrent use.
//
// Methods that modify an instance block until the change has reached every client watching or
// caching the service. They wait for at most one second, so a stalled watch cannot deadlock the
// test.
type Server struct {
	URL string // base URL of the form http://127.0.0.1:PORT, for use in [client.Config] or with the CLI

	node *node.Node
	stop func()

	mu      sync.Mutex
	clients []*client.Client
}

// NewServer starts a server on a free loopback port. The caller should call [Server.Close] when
// finished.
func NewServer() *Server {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	must(err)

	s := &Server{URL: "http://" + listener.Addr().String()}
	log := memlog.New(rand.Text())
	s.node = log.Join("clienttest", s.URL).Node
	api, err := http.New(http.Config{Node: s.node})
	must(err)

	var running sync.WaitGroup
	running.Go(func() { _ = api.Serve(listener) }) // It fails only when the server stops.
	s.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = api.Shutdown(ctx) // ctx has ended, so this closes all connections.
		running.Wait()
		log.Close()
	})
	return s
}

// Stop stops the server but leaves its clients running. Use it to test how an application behaves
// during a registry outage.
func (s *Server) Stop() { s.stop() }

// Close closes all clients created by [Server.Client] and stops the server.
func (s *Server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		_ = c.Close() // The error is always nil.
	}
	s.clients = nil
	s.stop()
}

// Client returns a new client that is configured to use the server.
func (s *Server) Client() *client.Client {
	c, err := client.New(client.Config{Addrs: []string{s.URL}})
	must(err)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = append(s.clients, c)
	return c
}

// Register adds an instance, replacing any existing instance with the same service and ID. An
// instance without health checks is healthy immediately.
func (s *Server) Register(i registry.Instance) {
	s.apply(operation.Register{Instance: i})
}

// Deregister removes an instance. It panics if the instance does not exist.
func (s *Server) Deregister(service, id string) {
	s.apply(operation.Deregister{Service: service, ID: id})
}

// ReportHealth sets the status of the named health check on an instance. To set the status of the
// instance itself, pass an empty check name.
func (s *Server) ReportHealth(service, id, check string, status registry.Status) {
	report := registry.Report{Status: status, Output: "reported by the test"}
	s.apply(operation.ReportHealth{Service: service, ID: id, Check: check, Report: report})
}

// SetPolicy creates or replaces the policy for p.Service.
func (s *Server) SetPolicy(p registry.Policy) {
	_, _, err := s.node.ChangePolicy(context.Background(), node.Caller{}, fsm.PolicyChange{Policy: p}, maxWait)
	must(err)
}

// Instances returns all instances of a service, regardless of status, sorted by ID. Use it to
// verify what an application has registered.
func (s *Server) Instances(service string) (instances []registry.Instance) {
	state, err := s.node.Read(context.Background(), node.Caller{}, node.Consistency{})
	must(err)

	known, err := state.Service(registry.FoldName(service))
	if err != nil {
		return nil // The service does not exist.
	}
	for i := range known.Instances() {
		instances = append(instances, *i)
	}
	return instances
}

// apply returns when all clients that watch the service have the change, or after maxWait.
func (s *Server) apply(op operation.Operation) {
	write := node.WriteRequest{Operations: []operation.Operation{op}, Drain: maxWait}
	_, err := s.node.Write(context.Background(), node.Caller{}, write)
	must(err)
}

func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("clienttest: %v", err))
	}
}
