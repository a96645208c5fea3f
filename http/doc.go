// Package http serves the HTTP API of a node: JSON requests and responses, watch streams, probes, metrics and the
// dashboard.
//
// The package only translates: it decodes requests strictly, limits their size and time, and calls package node, which
// decides.
//
// routes.go lists all routes. A handler returns an error if it fails, and the error becomes a problem document. Package
// api has the names and types that clients share.
// consul.go passes the requests for Consul's API to package http/consul.
//
// This package is part of the Muster server. It is not a stable API.
package http
