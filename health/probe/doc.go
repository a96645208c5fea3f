// Package probe runs a single health check against one instance, using an HTTP request, a TCP
// connection or the gRPC health checking protocol.
//
// An instance's address is supplied by the client that registered it, but probes originate inside
// the operator's network. To prevent abuse, [Guard] verifies every address after DNS resolution,
// immediately before the connection is opened. Probes never use a proxy, never follow redirects to
// a different address or port, and reveal nothing from the response except its status code.
//
// Package health/check decides when to probe and how to interpret the results.
//
// This package is part of the Muster server. It is not a stable API.
package probe
