package main

import (
	"context"
	"fmt"
	"time"
)

// The ports of all systems. Each node has a loopback address of its own.
const (
	clientPort = ":17300"
	peerPort   = ":17301"
	gossipPort = ":17302"
	dnsPort    = ":17303"
)

// system is a registry that is measured.
type system struct {
	name   string
	binary string // the path
	cpus   string // that the nodes may use, such as "0,1"; empty means all

	caFile, token string // of the running cluster, if it is secure

	// arguments returns the command line of the node at host.
	arguments func(dir, host string, hosts []string) []string

	// beforeStart and afterStart may be nil. They run once for a cluster, before and after its nodes are started.
	beforeStart func(*cluster) error
	afterStart  func(context.Context, *cluster) error

	// connect returns a connection to one node.
	connect func(host string) (connection, error)

	// connectSDK returns the system's own client for all nodes. It starts with the first, if it can.
	connectSDK func(hosts []string) (writer, error)

	// startResting starts a client for all nodes. If the client is not nil, it must be closed.
	startResting func(ctx context.Context, hosts []string, i instance) (restingClient, error)

	hasConsulAPI bool // Muster offers it at the same port

	// tryTimeout limits a try to write after the leader was killed.
	// Some systems don't respond to such a write for seconds.
	tryTimeout time.Duration

	// sharesConnection makes all clients of a load use one connection, which must be safe for concurrent use.
	sharesConnection bool

	// lacks has the reasons why rows are not measured.
	lacks map[feature]string
}

func (s *system) supports(r row) bool { return s.lacks[r.needs] == "" }

// feature is something that a row needs.
type feature int

const (
	writes feature = iota
	forwarding
	state
	leases
	sdk
	batches
)

type writer interface {
	// register returns nil if the response acknowledges the instance.
	register(ctx context.Context, i instance) error
	close()
}

// connection is a client of one node, with a TCP connection of its own. Use it in one goroutine at a time.
type connection interface {
	writer

	// isLeader fails until the node is ready.
	isLeader(ctx context.Context) (bool, error)

	// discover returns the number of instances in the response. It decodes no JSON, because the clients share the CPUs
	// with the servers.
	discover(ctx context.Context, service string, q query) (int, error)

	// watch returns when the watch is established. The function next waits for an event. The watch ends with ctx.
	watch(ctx context.Context, service string) (next func() ([]byte, error), err error)
}

// batchWriter is a [connection] of a system that has batches.
type batchWriter interface {
	// registerService registers all instances of a service with one request, beginning with a number.
	registerService(ctx context.Context, first int) error
}

// clientAddresses returns the addresses at which the nodes serve clients.
func clientAddresses(hosts []string) (addresses []string) {
	for _, host := range hosts {
		addresses = append(addresses, host+clientPort)
	}
	return addresses
}

// query is a kind of discovery.
type query int

const (
	local    query = iota // from the state of the node
	filtered              // like local, for the instances with the tag canary
	linearizable
)

const (
	serviceSize = 100
	canaries    = serviceSize / 10 // of a service

	// leaseTTL is so long that no lease needs a heartbeat.
	leaseTTL = time.Hour
)

// instance is the payload, which is the same for all systems. Consecutive numbers belong to the same service.
type instance struct {
	number  int
	version int // changes the metadata
	lease   bool
}

func (i instance) service() string { return fmt.Sprintf("service-%05d", i.number/serviceSize) }

func (i instance) id() string { return fmt.Sprintf("instance-%07d", i.number) }

func (i instance) address() string {
	return fmt.Sprintf("10.%d.%d.%d", byte(i.number>>16), byte(i.number>>8), byte(i.number))
}

// fields returns the members of a JSON object. Consul has another name for the metadata, and ignores the case of names.
func (i instance) fields(metadata string) string {
	return fmt.Sprintf(`"service":%q,%s`, i.service(), i.ownFields(metadata))
}

// ownFields is like fields, without the name of the service.
func (i instance) ownFields(metadata string) string {
	tag := "stable"
	if i.number%(serviceSize/canaries) == 0 {
		tag = "canary"
	}
	return fmt.Sprintf(`"id":%q,"address":%q,"port":8080,"tags":["http",%q],`+
		`%q:{"version":"2.3.%d","region":"eu-west-1","team":"payments"}`,
		i.id(), i.address(), tag, metadata, i.version)
}

func (i instance) document() string { return "{" + i.fields("metadata") + "}" }
