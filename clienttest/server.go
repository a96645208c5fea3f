// Package clienttest provides a registry for tests of applications that use package client.
//
// A [Server] has the HTTP API, the leases and the drains of a node, but keeps everything in memory
// and starts within milliseconds. It runs no health checks: the checks of an instance have the
// status that is reported for them. Calls that change the cluster fail.
//
// The package contains most of the server, so import it only in tests.
// Its functions panic after an error, like those of [net/http/httptest].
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
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
)

// maxWait limits how long a change waits until the clients have it. Without a limit, a test could
// wait for itself: the goroutine that makes the change may be the one that reads the watch.
const maxWait = time.Second

// Server is a registry of one node. Its methods are safe for concurrent use.
//
// A method that changes an instance returns when all clients that have discovered the service know
// the change. It waits at most a second for a client that is still busy with an earlier change.
type Server struct {
	URL string // http://127.0.0.1:PORT, for [client.Config] and the flag --addr of the command line

	node *node.Node
	stop func()

	mu      sync.Mutex
	clients []*client.Client
}

// NewServer starts a server on a free port of the loopback interface. The caller must close it.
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

// Stop stops the server, but not its clients, to test what an application does while no registry
// responds.
func (s *Server) Stop() { s.stop() }

// Close closes all clients of [Server.Client] and stops the server.
func (s *Server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		_ = c.Close() // The error is always nil.
	}
	s.clients = nil
	s.stop()
}

// Client returns a new client of the server.
func (s *Server) Client() *client.Client {
	c, err := client.New(client.Config{Addrs: []string{s.URL}})
	must(err)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = append(s.clients, c)
	return c
}

// Register adds an instance or replaces the one with the same service and ID.
// It is healthy unless it has checks.
func (s *Server) Register(i registry.Instance) {
	s.apply(operation.Register{Instance: i})
}

// Deregister removes an instance, which must exist.
func (s *Server) Deregister(service, id string) {
	s.apply(operation.Deregister{Service: service, ID: id})
}

// ReportHealth sets the status of an instance, or of one of its checks if check is not empty.
func (s *Server) ReportHealth(service, id, check string, status registry.Status) {
	report := registry.Report{Status: status, Output: "reported by the test"}
	s.apply(operation.ReportHealth{Service: service, ID: id, Check: check, Report: report})
}

// SetPolicy sets or replaces the policy of p.Service.
func (s *Server) SetPolicy(p registry.Policy) {
	_, _, err := s.node.ChangePolicy(context.Background(), node.Caller{}, fsm.PolicyChange{Policy: p}, maxWait)
	must(err)
}

// Instances returns the instances of a service in every status, sorted by ID, for example to check
// what an application has registered.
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
