// Package apiclient is a client for the cluster's HTTP API, with failover between nodes. It is
// shared by the SDK and the CLI.
//
// Functions such as [Register] and [Discover] build a [Call]. [Do] sends the call to each node in
// turn until one responds, and [Retry] repeats this until a deadline. Writes are sent to the leader
// first and carry an idempotency key, so a retried write is applied only once. [Watch] and
// [Watcher] read the event stream and resume it on another node after a failure.
//
// A single unresponsive node never stalls a call or a watch for long.
//
// If [Options].Session is set, reads are monotonic: the client never sees data older than what it
// has already seen, regardless of which node responds. The client does not cache responses.
//
// The client runs no background tasks, although a pending dial or an abandoned request can outlive
// its call. To keep the list of nodes up to date, run [KeepEndpointsFresh].
//
// Because the public SDK depends on this package, it must not import Raft, bbolt or memberlist.
package apiclient

// For the handling of unresponsive nodes, see hedge.go (hedged tries), ready_node.go (calls that
// cannot be hedged) and watch_probe.go (watches).
