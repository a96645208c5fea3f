// Package http serves the HTTP API of a node: JSON requests and responses, watch streams, probes,
// metrics and the dashboard.
//
// The package only translates: it decodes requests strictly, limits their size and time, and calls
// package node, which decides.
//
// routes.go lists all routes, and middleware.go has the steps that every request passes before its
// handler. A handler returns an error if it fails, and the error becomes a problem document.
// consul_handler.go passes the requests for Consul's API to package http/consul. Package api has
// the names and types that the server shares with clients.
//
// This package is part of the Muster server. It is not a stable API.
package http
