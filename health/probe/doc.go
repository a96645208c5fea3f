// Package probe checks one instance once: with an HTTP request, a TCP connection, or the gRPC
// health protocol.
//
// The address of an instance comes from the client that registered it, while probes start inside
// the operator's network. So [Guard] checks every address right before the connection is opened,
// after its name was resolved. Probes use no proxy, follow no redirect to another address or port,
// and show nothing that the instance sent except for its status code.
//
// Package health/check decides when to probe, and what the results mean.
//
// This package is part of the Muster server. It is not a stable API.
package probe
