// Package pool maintains a pool of HTTP connections to a single address.
//
// [net/http.Transport] hides its connections and transparently retries some requests. In this
// package, acquiring a connection and sending a request are separate steps. An error from
// [Pool.Get] therefore guarantees that nothing was sent, and all retries are left to the caller.
//
// A [Conn] implements the wire protocol. [DialClientConn] returns an implementation based on
// net/http, and the proxy provides its own for HTTP/1.
package pool
