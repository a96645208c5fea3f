// Package peer connects the nodes of a cluster. A [Port] carries the connections of Raft and the calls between nodes, which use
// HTTP/2. Each connection or call names the cluster and the node that it is meant for, and others refuse it.
//
// The package knows no leader and no list of nodes: the caller gives the [Address] of the receiver.
//
// This package is part of the Muster server. It is not a stable API.
package peer
