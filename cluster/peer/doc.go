// Package peer connects the nodes of a cluster, and keeps one table of what they report.
// It has three layers:
//
//   - A [Port] carries the connections of Raft and the calls between nodes, which use HTTP/2. Each
//     connection and call names the cluster and the node that it is meant for, and any other node
//     refuses it. Package cluster/rpc gives the calls their types.
//   - A [Directory] knows the members, and calls them by their Raft ids.
//   - A [Table] has the last status of each member.
//     All decisions about the health of other nodes are made from it.
//
// This package is part of the Muster server. It is not a stable API.
package peer
