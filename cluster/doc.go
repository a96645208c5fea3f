// Package cluster makes a process a member of a Muster cluster. It finds the other nodes by gossip, replicates a log of
// opaque commands with Raft, forwards commands to the leader, and confirms how current a read is.
//
// The package owns the gossip port, and the file node.json with the node's identity. Package cluster/peer connects the
// nodes. Package store/raftlog keeps the log, the vote and the snapshots on disk. Package fsm is the state
// machine; this package knows nothing of services and instances.
//
// [New] opens the files and the peer port. Then set the handlers for calls of other nodes with [Member.Handle], and call
// [Member.Start].
//
// This package is part of the Muster server. It is not a stable API.
package cluster
