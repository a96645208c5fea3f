// Package server wires together the components of a Muster node: storage, Raft, health checking,
// request handling, the HTTP API and DNS. [Start] starts them in a fixed order, and [Server.Close]
// shuts them down in reverse order.
//
// This package is part of the Muster server. It is not a stable API.
package server
