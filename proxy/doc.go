// Package proxy makes the service mesh available to applications written in any language. A [Proxy]
// accepts HTTP requests and TCP connections and forwards them to service instances.
//
// The proxy passes each call to the client/mesh package, which handles load balancing, retries,
// circuit breaking and draining. A proxied call therefore behaves like a call made with the Go SDK.
// See docs/guides/proxy.md for the user guide.
//
// The proxy is meant to be transparent: anything that works over a direct connection should produce
// the same result through the proxy. The tests in direct_test.go verify this. There is one
// exception: if a caller half-closes an HTTP connection, the proxy treats the call as canceled.
//
// The main files are:
//
//   - http_port.go defines the two kinds of HTTP port. On the general port, each request names its
//     destination. An ingress port forwards external requests to one fixed service.
//   - route.go routes requests, and tunnel.go relays TCP connections.
//   - other_hosts.go calls hosts that are not services, directly or through upstream_proxy.go.
//   - own_address.go and prohibited_addresses.go define the addresses that the proxy refuses to
//     dial.
//   - call.go forwards requests, and response.go forwards responses. grpc.go contains the
//     gRPC-specific handling.
//   - instance_conn.go speaks HTTP/1 to an upstream instance over a connection selected by the
//     mesh. upload.go adds support for streamed request bodies.
//   - http2_cost.go reduces the CPU time that net/http needs for HTTP/2.
//   - early_response.go responds to a caller that is still uploading.
//   - cancellation.go cancels a call when its caller disconnects.
//   - mtls_forwarder.go handles inbound traffic: a [Forwarder] terminates mTLS for an application.
//
// Package connlimit bounds the connections of callers, and package batchconn combines the writes
// to an instance.
package proxy
