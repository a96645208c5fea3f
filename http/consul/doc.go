// Package consul translates the discovery part of Consul's HTTP API to calls of package node. Package http
// authenticates the requests, applies the limits and writes the responses.
//
// docs/reference/consul.md says what works and what differs, and decision 26 how Consul's model is mapped. In this
// package, "node" in a path or a JSON field is Consul's term for a host, and "service" there is its term for an
// instance.
//
// This package is part of the Muster server. It is not a stable API.
package consul
