// Package consul implements the service discovery subset of Consul's HTTP API on top of package
// node. Package http authenticates requests, enforces limits and writes the responses.
//
// See docs/reference/consul.md for the supported endpoints and the differences from Consul, and
// decision 26 for how Consul's data model maps to Muster's. Paths and JSON fields use Consul's
// terminology, in which "node" means a host and "service" often means an instance.
//
// This package is part of the Muster server. It is not a stable API.
package consul
