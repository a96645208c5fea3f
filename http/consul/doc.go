// Package consul translates the discovery part of Consul's HTTP API to calls of package node.
// Package http authenticates the requests, applies the limits and writes the responses.
//
// docs/reference/consul.md says what works and what differs. Decision 26 says how Consul's model
// maps to Muster's. Paths and JSON fields use Consul's terms: "node" means a host there, and
// "service" often means an instance.
//
// This package is part of the Muster server. It is not a stable API.
package consul
