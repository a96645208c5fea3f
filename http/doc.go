// Package http serves a node's HTTP API: JSON requests and responses, watch streams, probes,
// metrics and the dashboard.
//
// It is a thin protocol layer. It decodes requests strictly, enforces size limits and timeouts, and
// delegates everything else to package node.
//
// Routes are listed in routes.go, and the middleware that runs before every handler is in
// middleware.go. An error returned by a handler is sent to the client as a problem document. Consul
// API requests are dispatched to package http/consul in consul_handler.go. Names and types shared
// with clients are defined in package api.
//
// This package is part of the Muster server. It is not a stable API.
package http
