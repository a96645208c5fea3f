package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// consulSettings has the Raft timeouts that Consul recommends for production; its defaults are five times as long. All
// clients come from one address, so the limit of connections must be higher.
const consulSettings = `
disable_update_check = true
performance { raft_multiplier = 1 }
limits { http_max_conns_per_client = 10000 }
ports { http = 17300, server = 17301, serf_lan = 17302, serf_wan = -1, dns = -1 }`

func consulSystem(binary string) *system {
	return &system{
		name: "Consul", binary: binary,
		arguments: func(dir, host string, hosts []string) []string {
			arguments := []string{
				"agent", "-server", "-bootstrap-expect", "3", "-node", strings.ReplaceAll(host, ".", "-"),
				"-data-dir", dir,
				"-bind", host, "-client", host, "-hcl", consulSettings,
			}
			for _, h := range hosts {
				arguments = append(arguments, "-retry-join", h+gossipPort)
			}
			return append(arguments, "-retry-interval", "200ms")
		},
		connect: func(host string) (connection, error) {
			return consulConnection{newHTTPConnection(host), host}, nil
		},
		tryTimeout: 50 * time.Millisecond,
		lacks: map[feature]string{
			sdk:     "its client talks to a single agent",
			batches: "a transaction may have only 64 operations",
			leases:  "its TTL checks are kept by agents on the hosts of the instances",
		},
	}
}

// consulConnection registers in the catalog of the servers, without agents and without checks.
type consulConnection struct {
	*httpConnection
	host string
}

func (c consulConnection) isLeader(ctx context.Context) (bool, error) {
	err := c.expect(ctx, http.MethodGet, "/v1/status/leader", "", peerPort)
	return strings.Contains(c.response.String(), c.host+peerPort), err
}

// register spreads each service over the same 100 nodes of the catalog.
func (c consulConnection) register(ctx context.Context, i instance) error {
	body := fmt.Sprintf(`{"node":"host-%d","address":"127.0.0.1","service":{%s}}`, i.number%serviceSize,
		i.fields("meta"))
	return c.expect(ctx, http.MethodPut, "/v1/catalog/register", body, "true")
}

// consulBatchSize divides serviceSize. A transaction may have 64 operations.
const consulBatchSize = 25

// registerBatch fills a cluster faster. Single registrations of 100,000 instances take more than a minute.
func (c consulConnection) registerBatch(ctx context.Context, first int) error {
	var operations []string
	for n := first; n < first+consulBatchSize; n++ {
		operations = append(operations,
			fmt.Sprintf(`{"node":{"verb":"set","node":{"node":"host-%d","address":"127.0.0.1"}}}`, n%serviceSize),
			fmt.Sprintf(`{"service":{"verb":"set","node":"host-%d","service":{%s}}}`, n%serviceSize,
				instance{number: n}.fields("meta")))
	}
	return c.expect(ctx, http.MethodPut, "/v1/txn", "["+strings.Join(operations, ",")+"]", `"Errors":null`)
}

func consulPath(service string, q query) string {
	parameters := [...]string{
		local: "stale", filtered: "stale&filter=" + url.QueryEscape(`"canary" in ServiceTags`),
		linearizable: "consistent",
	}
	return "/v1/catalog/service/" + service + "?" + parameters[q]
}

func (c consulConnection) discover(ctx context.Context, service string, q query) (int, error) {
	return c.count(ctx, consulPath(service, q), `"ServicePort":8080`)
}

// watch uses blocking queries. Each response has the whole service.
func (c consulConnection) watch(ctx context.Context, service string) (func() ([]byte, error), error) {
	_, header, err := c.call(ctx, http.MethodGet, consulPath(service, filtered), "") // a short response, for its index
	return func() (response []byte, err error) {
		response, header, err = c.call(ctx, http.MethodGet,
			consulPath(service, local)+"&index="+header.Get("X-Consul-Index"), "")
		return response, err
	}, err
}
