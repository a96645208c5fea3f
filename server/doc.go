// Package server assembles one node of a cluster: its files, Raft, health checks, package node, the
// HTTP API and DNS. [Start] starts the parts in a fixed order, and [Server.Close] stops them in the
// reverse order.
//
// This package is part of the Muster server. It is not a stable API.
package server
