package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

// musterSystem starts a read replica at a host that is not one of the three of its cluster.
func musterSystem(name, binary string, flags ...string) *system {
	return &system{
		name: name, binary: binary, hasConsulAPI: true,
		arguments: func(dir, host string, hosts []string) []string {
			role := "--bootstrap-expect=3"
			if !slices.Contains(hosts, host) {
				role = "--nonvoter"
			}
			return append([]string{
				"server", "--node-id", host, "--data-dir", dir, role,
				"--http-addr", host + clientPort, "--peer-addr", host + peerPort, "--gossip-addr", host + gossipPort,
				"--join", strings.Join(hosts, gossipPort+",") + gossipPort,
			}, flags...)
		},
		connect:    func(host string) (connection, error) { return musterConnection{newHTTPConnection(host)}, nil },
		connectSDK: connectMusterSDK,
		startResting: func(ctx context.Context, hosts []string, i instance) (restingClient, error) {
			return startRestingMuster(ctx, client.Config{}, hosts, i)
		},
	}
}

type musterConnection struct{ *httpConnection }

func (c musterConnection) isLeader(ctx context.Context) (bool, error) {
	if err := c.expect(ctx, http.MethodGet, "/readyz", "", "ready"); err != nil {
		return false, err
	}
	n, err := c.count(ctx, "/v1/cluster/self", `"state":"leader"`)
	return n > 0, err
}

func (c musterConnection) register(ctx context.Context, i instance) error {
	if i.lease { // The SDK sends a key with each registration.
		c.header.Set("Idempotency-Key", rand.Text())
		defer c.header.Del("Idempotency-Key")
	}
	return c.expect(ctx, http.MethodPut, musterPath(i), musterDocument(i), i.id())
}

func (c musterConnection) registerService(ctx context.Context, first int) error {
	operations := make([]string, serviceSize)
	for n := range operations {
		operations[n] = `{"register":` + instance{number: first + n}.document() + "}"
	}
	last := instance{number: first + serviceSize - 1}
	return c.expect(ctx, http.MethodPost, "/v1/batch", `{"operations":[`+strings.Join(operations, ",")+"]}", last.id())
}

func musterPath(i instance) string { return "/v1/services/" + i.service() + "/instances/" + i.id() }

// musterDocument gives an instance with a lease a registration id of the same length as the SDK does.
func musterDocument(i instance) string {
	if !i.lease {
		return i.document()
	}
	return fmt.Sprintf(`{%s,"lease":{"ttl":%q},"registration_id":"%026d"}`, i.fields("metadata"), leaseTTL, i.number)
}

func (c musterConnection) discover(ctx context.Context, service string, q query) (int, error) {
	parameters := [...]string{
		filtered: "?filter=" + url.QueryEscape(`"canary" in tags`), linearizable: "?consistency=linearizable",
	}
	return c.count(ctx, "/v1/services/"+service+parameters[q], `"port":8080`)
}

func (c musterConnection) watch(ctx context.Context, service string) (func() ([]byte, error), error) {
	c.header.Set("Accept", "application/x-ndjson")
	response, err := c.open(ctx, http.MethodGet, "/v1/watch?service="+service, "")
	if err != nil {
		return nil, err
	}
	lines := bufio.NewReader(response.Body)
	next := func() ([]byte, error) { return lines.ReadBytes('\n') }
	_, err = next() // the snapshot
	return next, err
}

type musterSDK struct{ client *client.Client }

func connectMusterSDK(hosts []string) (writer, error) {
	c, err := client.New(client.Config{Addrs: clientAddresses(hosts), InOrder: true})
	return musterSDK{c}, err
}

func (s musterSDK) register(ctx context.Context, i instance) error {
	var document registry.Instance
	if err := json.Unmarshal([]byte(i.document()), &document); err != nil {
		return err
	}
	_, err := s.client.Register(ctx, document, client.WithTTL(leaseTTL))
	return err
}

func (s musterSDK) close() { _ = s.client.Close() }
