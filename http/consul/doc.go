// Package consul implements the service discovery subset of Consul's HTTP API on top of package
// node. Package http authenticates requests, enforces limits and writes the responses.
//
// Paths and JSON fields use Consul's terminology: a Consul "node" is a Muster host, and a Consul
// "service" is often a Muster instance.
//
// See docs/reference/consul.md for the supported endpoints and the differences from Consul. Design
// decision 26 explains how Consul's data model maps to Muster's.
//
// This package is part of the Muster server. It is not a stable API.
package consul
