// Package peer connects the nodes of a cluster and tracks the status that each one reports. It has
// three layers:
//
//   - A [Port] carries Raft connections and HTTP/2 RPCs between nodes. Every connection and RPC
//     identifies its target cluster and node, and any other node rejects it. The cluster/rpc
//     package adds typed requests and responses.
//   - A [Directory] tracks the members and routes RPCs to them by Raft ID.
//   - A [Table] holds the latest status of each member. All decisions about the health of other
//     nodes are based on it.
//
// This package is part of the Muster server. It is not a stable API.
package peer
