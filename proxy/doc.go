// Package proxy gives applications in any language the mesh. A [Proxy] accepts HTTP requests and TCP connections, and passes them
// to instances of services.
//
// Package client/mesh chooses the instances, retries, breaks circuits and takes part in drains. This package only translates
// between it and the caller's connection, so a call behaves like one of the Go SDK. docs/guides/proxy.md describes it for users.
package proxy
