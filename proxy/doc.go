// Package proxy gives applications in any language the mesh. A [Proxy] accepts HTTP requests and
// TCP connections, and passes them to instances of services.
//
// Package client/mesh chooses the instances, retries, breaks circuits and takes part in drains.
// This package only translates between it and the caller's connection, so a call behaves like one
// of the Go SDK. docs/guides/proxy.md describes it for users.
//
// The rule is that what works directly works through the proxy, with the same result.
// direct_test.go compares the two.
//
//   - route.go decides where a request goes, and tunnel.go joins TCP connections.
//   - call.go passes on a request, and response.go its response. grpc.go has what only gRPC needs.
//   - call_end.go passes on closes, resets and early responses. net/http has no interface for
//     those, so delivery.go and instance_conn.go follow a request to its connection.
//   - mtls_forwarder.go is the called side: a [Forwarder] accepts mutual TLS for an application.
package proxy
