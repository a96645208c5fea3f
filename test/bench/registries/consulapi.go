package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// This file has the comparison of -consul-api.
// Muster and Consul get the same calls of Consul's HTTP API, and the same DNS queries.

// consulDNSSettings turns DNS on, at dnsPort. With EDNS, Consul returns all instances by default.
const consulDNSSettings = `ports { dns = 17303 }`

// The parameters of health/service in the two consistency modes.
const (
	defaultMode = "?passing"
	staleMode   = "?passing&stale"
)

// The services that the loads read. They do not change.
var (
	smallService = agentService{instance{number: 0}, 10}
	largeService = agentService{instance{number: serviceSize}, 100}
)

func consulAPISystems(muster, consul string) []*system {
	return []*system{
		withConsulAPI(musterSystem("Muster", muster), func(host string) []string {
			return []string{"--dns-addr", host + dnsPort}
		}),
		withConsulAPI(consulSystem(consul), func(string) []string { return []string{"-hcl", consulDNSSettings} }),
	}
}

// withConsulAPI turns on DNS, makes the connections use Consul's API, and registers the services that the loads read.
func withConsulAPI(s *system, dnsFlags func(host string) []string) *system {
	arguments, connect := s.arguments, s.connect
	s.arguments = func(dir, host string, hosts []string) []string {
		return append(arguments(dir, host, hosts), dnsFlags(host)...)
	}
	s.connect = func(host string) (connection, error) {
		own, err := connect(host)
		return &agentConnection{connection: own, api: newHTTPConnection(host), host: host}, err
	}
	s.afterStart = func(ctx context.Context, c *cluster) error {
		if _, err := c.leaderFirst(ctx); err != nil {
			return err
		}
		c.used = largeService.first.number + largeService.size
		return cmp.Or(smallService.register(ctx, c), largeService.register(ctx, c))
	}
	return s
}

// consulAPIGroups returns the rows. A load runs for d in each sample.
func consulAPIGroups(d time.Duration) []group {
	return []group{{rows: []row{
		{"health/service, 10 instances", state, cpu, loadSamples, atAllNodes(16, smallService.health(defaultMode), d)},
		{
			"health/service, 10 instances, stale", state, cpu, loadSamples,
			atAllNodes(16, smallService.health(staleMode), d),
		},
		{"health/service, 100 instances", state, cpu, loadSamples, atAllNodes(16, largeService.health(defaultMode), d)},
		{
			"health/service, 100 instances, stale", state, cpu, loadSamples,
			atAllNodes(16, largeService.health(staleMode), d),
		},
		{"DNS A, 10 instances", state, cpu, loadSamples, atAllNodes(16, smallService.lookUp, d)},
		{"one change to 5,000 blocking queries", state, cpu, 1, blockingQueries(5000, defaultMode, 4*d)},
		{"one change to 5,000 blocking queries, stale", state, cpu, 1, blockingQueries(5000, staleMode, 4*d)},
	}}}
}

// atAllNodes sends the operations of each client to the nodes round robin, so that a faster node does not get more of
// them.
func atAllNodes(clients int, do operation, d time.Duration) measurement {
	return func(ctx context.Context, c *cluster) (result, error) {
		all, err := newLoad(c, clients*len(c.hosts), c.hosts...)
		if err != nil {
			return result{}, err
		}
		defer all.close()
		l, nodes := &load{cluster: c}, map[connection][]connection{}
		for own := range slices.Chunk(all.clients, len(c.hosts)) { // A client has a connection to each node.
			l.clients, nodes[own[0]] = append(l.clients, own[0]), own
		}
		return l.runFor(ctx, func(ctx context.Context, client connection, n int) error {
			return do(ctx, nodes[client][n%len(c.hosts)], n)
		}, d), nil
	}
}

// blockingQueries changes one of 10 instances.
// The CPU time of a change includes all responses, and the new queries until they wait.
func blockingQueries(queries int, mode string, d time.Duration) measurement {
	return func(ctx context.Context, c *cluster) (result, error) {
		s := agentService{c.newService(), 10}
		if err := s.register(ctx, c); err != nil {
			return result{}, err
		}
		read := s.reader(mode)
		watch := func(node connection, ctx context.Context, _ string) (func() ([]byte, error), error) {
			_, index, err := read(ctx, node, 0)
			return func() (response []byte, err error) {
				response, index, err = read(ctx, node, index)
				return response, err
			}, err
		}
		return measureChanges(ctx, c, c.hosts, s.first, queries, watch, d)
	}
}

// agentConnection registers through Consul's agent API.
// The system's own connection only tells whether the node is the leader.
type agentConnection struct {
	connection
	api  *httpConnection
	host string
	udp  *dns.Conn // nil until the first DNS query
}

func (c *agentConnection) register(ctx context.Context, i instance) error {
	body := fmt.Sprintf(`{"name":%q,%s,"check":{"ttl":%q,"status":"passing"}}`, i.service(),
		i.ownFields("meta"), leaseTTL)
	_, _, err := c.api.call(ctx, http.MethodPut, "/v1/agent/service/register", body)
	return err
}

func (c *agentConnection) close() {
	c.connection.close()
	c.api.close()
	if c.udp != nil {
		_ = c.udp.Close()
	}
}

// agentService is a service whose instances each have a passing TTL check.
type agentService struct {
	first instance
	size  int
}

// register spreads the instances over c.hosts, in this order, and waits until all nodes show them. An instance belongs
// to the node that registered it, so a change must go to the same node.
func (s agentService) register(ctx context.Context, c *cluster) error {
	l, err := newLoad(c, len(c.hosts), c.hosts...)
	if err != nil {
		return err
	}
	defer l.close()
	for n := range s.size {
		if err := l.clients[n%len(l.clients)].register(ctx, instance{number: s.first.number + n}); err != nil {
			return err
		}
	}
	health := s.health(staleMode)
	for _, node := range l.clients {
		if err := await(ctx, func(ctx context.Context) error { return health(ctx, node, 0) }); err != nil {
			return err
		}
	}
	return nil
}

func (s agentService) health(mode string) operation {
	read := s.reader(mode)
	return func(ctx context.Context, node connection, _ int) error {
		_, _, err := read(ctx, node, 0)
		return err
	}
}

// reader returns a function that calls health/service and checks the response. With an index above 0, the call is a
// blocking query. The function is safe for concurrent use. It decodes equal responses only once, because the clients
// share the CPUs with the nodes.
func (s agentService) reader(
	mode string,
) func(ctx context.Context, node connection, index uint64) ([]byte, uint64, error) {
	var mu sync.Mutex
	correct := map[string]bool{}
	return func(ctx context.Context, node connection, index uint64) ([]byte, uint64, error) {
		path := "/v1/health/service/" + s.first.service() + mode
		if index > 0 {
			path += fmt.Sprint("&index=", index)
		}
		response, header, err := node.(*agentConnection).api.call(ctx, http.MethodGet, path, "")
		if err != nil {
			return nil, 0, err
		}
		next, _ := strconv.ParseUint(header.Get("X-Consul-Index"), 10, 64)
		if next <= index {
			return nil, 0, fmt.Errorf("GET %s: the response has the index %d, want more than %d", path, next, index)
		}
		mu.Lock()
		defer mu.Unlock()
		if !correct[string(response)] {
			if err := s.checkHealth(response); err != nil {
				return nil, 0, fmt.Errorf("GET %s: %w", path, err)
			}
			correct[string(response)] = true
		}
		return response, next, nil
	}
}

// checkHealth returns an error unless the response has exactly the instances, each with its node, its fields and its
// passing check.
func (s agentService) checkHealth(response []byte) error {
	type check struct{ ServiceID, Status string }
	var entries []struct {
		Node    struct{ Node string }
		Checks  []check
		Service struct {
			ID, Service, Address string
			Port                 int
			Tags                 []string
			Meta                 map[string]string
		}
	}
	if err := json.Unmarshal(response, &entries); err != nil {
		return err
	}
	var addresses []string
	for _, e := range entries {
		i := e.Service
		if e.Node.Node == "" || i.Service != s.first.service() || i.Port != 8080 || len(i.Tags) != 2 ||
			len(i.Meta) != 3 ||
			!slices.Contains(e.Checks, check{i.ID, "passing"}) {
			return fmt.Errorf("an entry differs from its registration: %+v", e)
		}
		addresses = append(addresses, i.Address)
	}
	return s.checkAddresses(addresses)
}

// lookUp asks for the A records over UDP, with EDNS.
// The response must have no other records, so that both systems send the same ones.
func (s agentService) lookUp(_ context.Context, node connection, _ int) (err error) {
	c := node.(*agentConnection)
	if c.udp == nil {
		if c.udp, err = dns.Dial("udp", c.host+dnsPort); err != nil {
			return err
		}
	}
	query := new(dns.Msg).SetQuestion(s.first.service()+".service.consul.", dns.TypeA).SetEdns0(1232, false)
	response, _, err := new(dns.Client).ExchangeWithConn(query, c.udp)
	if err != nil {
		return err
	}
	var addresses []string
	for _, record := range response.Answer {
		if a, ok := record.(*dns.A); ok && a.Hdr.Name == query.Question[0].Name {
			addresses = append(addresses, a.A.String())
		}
	}
	records := len(response.Answer) + len(response.Ns) + len(response.Extra)
	if response.Rcode != dns.RcodeSuccess || response.Truncated || response.IsEdns0() == nil ||
		records != len(addresses)+1 {
		return fmt.Errorf("want a complete response with only A records and OPT, got:\n%v", response)
	}
	return s.checkAddresses(addresses)
}

func (s agentService) checkAddresses(addresses []string) error {
	if len(addresses) != s.size {
		return fmt.Errorf("the response has %d instances, want %d", len(addresses), s.size)
	}
	for n := range s.size {
		if want := (instance{number: s.first.number + n}).address(); !slices.Contains(addresses, want) {
			return fmt.Errorf("the response lacks the address %s", want)
		}
	}
	return nil
}
