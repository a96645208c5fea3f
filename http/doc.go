// Package http serves a node's HTTP API: JSON requests and responses, watch streams, probes,
// metrics and the dashboard.
//
// It is a thin protocol layer. It decodes requests strictly, enforces size limits and timeouts, and
// delegates everything else to package node.
//
// Handler errors are sent to the client as JSON problem details (application/problem+json). The api
// package defines the names and types that are shared with clients.
//
//   - routes.go lists the routes.
//   - middleware.go contains the middleware that runs before every handler.
//   - consul_handler.go forwards Consul API requests to package http/consul.
//
// This package is part of the Muster server. It is not a stable API.
package http
