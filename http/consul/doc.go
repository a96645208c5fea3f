// Package consul implements the service discovery subset of Consul's HTTP API. It is built on the
// node package. Authentication, limits and writing responses are left to the parent http package.
//
// Paths and JSON fields use Consul's terminology: a Consul "node" is a Muster host, and a Consul
// "service" is often a Muster instance.
//
// See docs/reference/consul.md for the supported endpoints and the differences from Consul. For how
// the two data models relate, see docs/decisions/0026-hosts-instead-of-agents.md.
//
// This package is part of the Muster server. It is not a stable API.
package consul
