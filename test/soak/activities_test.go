package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	// activityTimeout is shorter than a fault, so an activity can't succeed by waiting for its end.
	activityTimeout = 15 * time.Second

	// maxReported limits the failures of one activity in the output.
	maxReported = 20
)

// activity is something that users do all the time.
type activity struct {
	name     string
	interval time.Duration
	survives severity // the worst fault during which it must succeed
	run      func(context.Context) error
}

// activities returns what the documentation promises. Calls to known services need no registry. The SDK needs a
// majority of the nodes, and a read needs its node. The other activities send requests to several nodes without
// retries, so they may fail during any fault.
func (s *system) activities() []activity {
	fromAll := func(method, service string) func(context.Context) error {
		return func(ctx context.Context) error { return s.callFromAll(ctx, method, service, http.StatusOK) }
	}
	get := func(url string) func(context.Context) error {
		c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
		return func(ctx context.Context) error { return call(ctx, c, http.MethodGet, url, http.StatusOK) }
	}
	return []activity{
		{"GET payments", 200 * time.Millisecond, allNodes, fromAll(http.MethodGet, "payments")},
		{"POST payments", 200 * time.Millisecond, allNodes, fromAll(http.MethodPost, "payments")},
		{"gRPC to payments", 200 * time.Millisecond, allNodes, get("http://" + s.shop + "/grpc")},
		{"TCP to payments", 500 * time.Millisecond, allNodes, get("http://" + s.tunnel)},
		// A POST may fail with a killed instance.
		{"GET search", 300 * time.Millisecond, allNodes, fromAll(http.MethodGet, "search")},
		{"POST ledger", time.Second, allNodes, fromAll(http.MethodPost, "ledger")},
		{"POST legacy", time.Second, allNodes, fromAll(http.MethodPost, "legacy")},
		{"POST stock", 200 * time.Millisecond, allNodes, s.callStock},
		{"short jobs", 50 * time.Millisecond, oneNode, s.runJob},
		// The callers' caches of 1,000 services must fill in the first half.
		{"tenants", 3 * time.Second, noFault, s.runTenant},
		{"more tenants", 3 * time.Second, noFault, s.runTenant},
		{"Consul's API", 500 * time.Millisecond, noFault, s.useConsul},
		{"reads by DNS and Consul's API", 200 * time.Millisecond, oneNode, s.lookUpPayments},
		{"unknown names", 5 * time.Second, noFault, s.useUnknownName},
		{"abandoned queries", time.Second, noFault, s.abandonQueries},
		{"monitoring", 10 * time.Second, noFault, s.monitor},
	}
}

// repeat runs an activity until ctx ends. That does not cancel its last run.
func (s *system) repeat(ctx context.Context, a activity) {
	var runs, failed, allowed int
	for ticks := time.Tick(a.interval); ctx.Err() == nil; <-ticks {
		began := time.Now()
		runCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), activityTimeout)
		err := a.run(runCtx)
		cancel()
		runs++
		switch {
		case err == nil:
		case s.faults.since(began).severity > a.survives:
			allowed++
		default:
			if failed++; failed <= maxReported {
				s.check(fmt.Errorf("%s, after %s: %w", a.name, time.Since(began).Round(time.Millisecond), err))
			}
		}
	}
	s.t.Logf("%s: %d runs, %d failed, and %d more during faults that allow it", a.name, runs, failed, allowed)
}

// runJob registers and deregisters a new service. Jobs fill the history, the idempotency keys and the Raft log.
func (s *system) runJob(ctx context.Context) error {
	name := s.newName("job")
	instance := registry.Instance{
		Service: name, ID: name, Address: "127.0.0.1", Port: 1, Zone: name, Tags: []string{name},
	}
	instance.Metadata = map[string]string{"version": name, name: "true"}
	registration, err := s.sdk.Register(ctx, instance, client.WithDeregisterAfter(time.Minute))
	if err != nil {
		return err
	}
	return registration.Close(ctx)
}

// runTenant is the whole life of a service with its own token, identity and policy.
func (s *system) runTenant(ctx context.Context) error {
	name, node := s.newName("tenant"), s.anyNode()
	// The type can always be encoded.
	request, _ := json.Marshal(api.CreateTokenRequest{Name: name, Permissions: permissionsOf(name)})
	response, err := s.request(ctx, node, "POST "+api.PathTokens, string(request), http.StatusCreated)
	if err != nil {
		return err
	}
	var token api.CreatedToken
	if err := json.Unmarshal(response, &token); err != nil {
		return err
	}
	defer s.cleanUp(ctx, "DELETE "+api.PathTokens+"/"+token.ID, "")
	policy := api.PathPolicies + "/" + name
	defer s.cleanUp(ctx, "DELETE "+policy, "")
	if _, err := s.request(ctx, node, "PUT "+policy, `{"timeout": "10s", "access": {"allow": ["*"]}}`,
		http.StatusOK); err != nil {
		return err
	}
	muster, err := client.New(client.Config{
		Addrs: s.cluster.URLs(), CAFile: s.caFile, Token: token.Secret, Identity: name,
	})
	if err != nil {
		return err
	}
	return errors.Join(s.serveAndCall(ctx, muster, name), muster.Close())
}

// serveAndCall registers a tenant with a health check.
// All callers call it, and it calls the services that run the whole time.
func (s *system) serveAndCall(ctx context.Context, muster *client.Client, name string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{
		Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadHeaderTimeout: time.Minute,
	}
	defer server.Close()
	secure := muster.Listener(listener)
	go func() { _ = server.Serve(secure) }()

	instance := registry.Instance{Service: name, Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
	instance.Checks = []registry.Check{
		{Type: registry.CheckHTTP, Path: "/health", Interval: registry.Duration(time.Second), Rise: 1},
	}
	if _, err := muster.Register(ctx, instance, client.WithDeregisterAfter(time.Minute)); err != nil {
		return err
	}
	for node := range s.cluster.Nodes {
		healthy := func(ctx context.Context) error {
			return s.find(ctx, node, api.PathServices+"/"+name, `"status":"healthy"`)
		}
		if err := testcluster.Poll(ctx, healthy); err != nil {
			return err
		}
	}
	transport := mesh.NewTransport(muster)
	return errors.Join(
		s.callFromAll(ctx, http.MethodPost, name, http.StatusOK),
		call(ctx, &http.Client{Transport: transport}, http.MethodPost, "http://ledger/", http.StatusOK),
		call(ctx, &http.Client{Transport: transport}, http.MethodPost, "http://legacy/", http.StatusOK),
		transport.Close(),
	)
}

// useConsul registers a new service at the agent and on a new host, and finds it at any node.
func (s *system) useConsul(ctx context.Context) error {
	name, host := s.newName("consul"), s.newName("host")
	defer s.cleanUp(ctx, "PUT /v1/agent/service/deregister/"+name, "")
	defer s.cleanUp(ctx, "PUT /v1/catalog/deregister", fmt.Sprintf(`{"Node": %q}`, host))
	for _, write := range []struct{ path, body string }{
		{"agent/service/register", fmt.Sprintf(`{"Name": %q, "Port": 1, "Check": {"TTL": "1m"}}`, name)},
		{"agent/check/pass/service:" + name, ""},
		{
			"catalog/register",
			fmt.Sprintf(`{"Node": %q, "Address": "127.0.0.2", "Service": {"Service": %q, "Port": 2}}`, host, name),
		},
	} {
		if _, err := s.request(ctx, s.anyNode(), "PUT /v1/"+write.path, write.body, http.StatusOK); err != nil {
			return err
		}
	}
	node := s.anyNode()
	return errors.Join(
		s.find(ctx, node, "/v1/health/service/"+name+"?passing", host),
		s.resolve(ctx, node, name, dns.RcodeSuccess, 2), // The node has caught up for the read before.
	)
}

// lookUpPayments asks one node for a service. Only a fault of this node is an excuse.
func (s *system) lookUpPayments(ctx context.Context) error {
	node, began := s.anyNode(), time.Now()
	err := s.resolve(ctx, node, "payments", dns.RcodeSuccess, 1)
	if err == nil {
		err = s.find(ctx, node, "/v1/health/service/payments?passing", "payments")
	}
	if s.faults.since(began).node == s.cluster.Nodes[node] {
		return nil
	}
	return err
}

// useUnknownName asks everybody for a service that does not exist.
func (s *system) useUnknownName(ctx context.Context) error {
	name := s.newName("consul")
	return errors.Join(
		s.callFromAll(ctx, http.MethodGet, name, http.StatusServiceUnavailable),
		s.find(ctx, s.anyNode(), "/v1/health/service/"+name+"?cached", "[]"),
		s.resolve(ctx, s.anyNode(), name, dns.RcodeNameError, 0),
	)
}

// abandonQueries opens a blocking query and two watches, and closes their connections.
func (s *system) abandonQueries(ctx context.Context) error {
	name, node := s.newName("consul"), s.anyNode()
	abandon := func(path string) error {
		ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		if _, err := s.request(ctx, node, "GET "+path, "", http.StatusOK); ctx.Err() == nil {
			return errors.Join(fmt.Errorf("%s has not waited", path), err)
		}
		return nil
	}
	query := "/v1/health/service/" + name
	currentIndex := func() string { // It is empty after an error. The query then does not wait.
		response, _ := testcluster.DoWithToken(ctx, s.operatorToken, http.MethodGet,
			s.cluster.Nodes[node].HTTP+query, "")
		return response.Header.Get("X-Consul-Index")
	}
	// The index of an unknown service rises when the node forgets removed services.
	// A query may then return early, as in Consul.
	index := currentIndex()
	if err := abandon(query + "?index=" + index); err != nil && currentIndex() == index {
		return err
	}
	return errors.Join(abandon(api.PathWatch+"?service="+name), abandon(api.PathWatch+"?all=true"))
}

// monitor reads what Prometheus and the dashboard read.
func (s *system) monitor(ctx context.Context) error {
	node := s.anyNode()
	return errors.Join(
		s.find(ctx, node, api.PathMetrics, "muster_"),
		s.find(ctx, node, api.PathServiceMetrics, "payments"),
		s.find(ctx, node, api.PathServices, "payments"),
		s.find(ctx, node, api.PathCalls, "services"),
		s.find(ctx, node, api.PathHistoryEvents+"?since=24h", "payments"),
	)
}

func (s *system) anyNode() int { return rand.IntN(len(s.cluster.Nodes)) }

// request sends a request such as "GET /v1/me" to a node, as the operator.
// It returns the body of a response with the expected status.
func (s *system) request(ctx context.Context, node int, line, body string, status int) ([]byte, error) {
	method, path, _ := strings.Cut(line, " ")
	request, err := http.NewRequestWithContext(ctx, method, s.cluster.Nodes[node].HTTP+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+s.operatorToken)
	request.Header.Set("Content-Type", "application/json")
	return send(s.api, request, status)
}

// find returns an error unless the response for a path contains a text.
func (s *system) find(ctx context.Context, node int, path, text string) error {
	body, err := s.request(ctx, node, "GET "+path, "", http.StatusOK)
	if err == nil && !strings.Contains(string(body), text) {
		err = fmt.Errorf("%s is missing in the response for %s: %.500s", text, path, body)
	}
	return err
}

// cleanUp repeats a request that deletes something, also during a fault.
// Otherwise the test itself would let the registry grow.
func (s *system) cleanUp(ctx context.Context, line, body string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*faultTime)
	defer cancel()
	s.check(testcluster.Poll(ctx, func(ctx context.Context) error {
		_, err := s.request(ctx, s.anyNode(), line, body, http.StatusOK)
		if err != nil &&
			(strings.Contains(err.Error(), "404 Not Found") || strings.Contains(err.Error(), "204 No Content")) {
			return nil
		}
		return err
	}))
}

// resolve asks a node for the SRV records of a service. It expects a response code, and at least some records.
func (s *system) resolve(ctx context.Context, node int, service string, code, records int) error {
	resolver := dns.Client{Net: []string{"udp", "tcp"}[rand.IntN(2)]}
	answer, _, err := resolver.ExchangeContext(ctx, new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeSRV),
		s.dns[node])
	if err == nil && (answer.Rcode != code || len(answer.Answer) < records) {
		err = fmt.Errorf("want %s and at least %d records, got:\n%s", dns.RcodeToString[code], records, answer)
	}
	return err
}
