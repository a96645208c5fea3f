// Package apiclient calls the HTTP API of a cluster, and fails over between its nodes.
// The SDK and the command line share it.
//
// Functions such as [Register] and [Discover] return a [Call]. [Do] sends the call to one node
// after the other until one responds, and [Retry] repeats this until a deadline. Writes go to the
// leader first and carry an idempotency key, so a retried write is applied only once. [Watch] and
// [Watcher] read the event stream and continue it on another node.
//
// No call waits long for one unresponsive node: hedge.go has the rules for hedged tries,
// ready_node.go covers the calls that can't be hedged, and watch_probe.go covers watches.
//
// A client with a session never reads older data than it has already seen, on any node. The client
// caches nothing, and only dials and overtaken tries outlive their call. The caller runs
// [KeepEndpointsFresh] to update the list of nodes.
//
// The SDK is public, so this package must not import Raft, bbolt or memberlist.
package apiclient
