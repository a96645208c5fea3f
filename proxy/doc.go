// Package proxy makes the service mesh available to applications written in any language. A [Proxy]
// accepts HTTP requests and TCP connections and forwards them to service instances.
//
// Load balancing, retries, circuit breaking and draining are handled by the client/mesh package.
// This package only adapts the downstream connection to it, so a proxied call behaves like a call
// made with the Go SDK. See docs/guides/proxy.md for the user guide.
//
// The proxy is meant to be transparent: anything that works over a direct connection should produce
// the same result through the proxy. The tests in direct_test.go verify this. There is one
// exception: if a caller half-closes an HTTP connection, the proxy treats the call as canceled.
//
//   - http_port.go defines the behavior of the general port and of ingress ports.
//   - route.go routes requests, and tunnel.go relays TCP connections.
//   - own_address.go and prohibited_addresses.go define the addresses that the proxy refuses to
//     dial.
//   - call.go forwards requests, and response.go forwards responses. grpc.go contains the
//     gRPC-specific handling.
//   - instance_conn.go speaks HTTP/1 to an upstream instance over a connection selected by the
//     mesh. upload.go adds support for streamed request bodies and early responses.
//   - cancellation.go cancels a call when its caller disconnects.
//   - mtls_forwarder.go handles inbound traffic: a [Forwarder] terminates mTLS for an application.
package proxy
