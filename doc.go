// Package muster is the root of Muster's module, and has no API of its own. Muster is a
// Raft-replicated service registry with a lightweight service mesh. Services register with any node
// of a cluster, and call each other by name, with load balancing, retries, circuit breaking and
// optional mutual TLS.
//
// The server, the proxy and the command line are one program, [github.com/musterhq/muster/cmd/muster].
// Run 'muster dev' to get a cluster for development.
//
// # Using a cluster
//
// Start with package client. These packages are the SDK:
//
//   - [github.com/musterhq/muster/client] registers your service, and discovers and watches others.
//     It finds the leader, and fails over between nodes.
//   - [github.com/musterhq/muster/client/mesh] sends HTTP requests and opens TCP connections by
//     service name, as in http://payments/charge.
//   - [github.com/musterhq/muster/client/grpcresolver] does the same for gRPC.
//   - [github.com/musterhq/muster/registry] has the types that the others share, such as Instance
//     and Policy, and their errors.
//   - [github.com/musterhq/muster/clienttest] runs a registry in memory for your tests.
//
// The directory examples/storefront has a complete service, and examples/grpc one with gRPC.
//
// # Without a cluster
//
// These packages also work in a single process, as examples/embedded shows:
//
//   - [github.com/musterhq/muster/registry] keeps instances in memory.
//   - [github.com/musterhq/muster/health] checks their health.
//   - [github.com/musterhq/muster/lb] picks an instance for each call.
//   - [github.com/musterhq/muster/breaker] is a circuit breaker for any kind of call.
//
// # Compatibility
//
// Only these eight packages are supported. A change that breaks a program which uses them is listed
// in CHANGELOG.md, with its upgrade step. All other packages, including those below health, are
// parts of the muster program and may change in any release.
package muster
