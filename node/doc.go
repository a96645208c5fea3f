// Package node implements the protocol-independent request handling of a Muster node. Front ends
// such as package http only translate their protocol into calls to [Node], so they all share the
// same authorization, validation, consistency guarantees and timeouts.
//
//   - [Node.Authenticate] identifies the caller.
//   - [Node.Read] returns the state at the requested consistency level, and [Node.Wait] blocks
//     until the state changes.
//   - [Node.Watch] streams changes to services.
//   - [Node.Write] modifies instances, and [Node.Heartbeat] renews their leases.
//   - [View.Hosts], [Node.Edit] and [Node.ReportCheck] support the Consul API and DNS.
//   - [Node.Cluster], [Node.Backup] and related methods administer the cluster.
//
// A Node performs no network or file I/O of its own. Package server supplies a [Log] backed by
// Raft, and package node/memlog supplies an in-memory one.
//
// This package is part of the Muster server. It is not a stable API.
package node
