// Package registry defines service instances and keeps them in memory.
//
// A [Registry] is a complete service registry for one process. The nodes of a Muster cluster share its parts:
//
//   - [Instance] is one running copy of a service, with its health checks, its lease and its status.
//   - [Operation] is a change to one instance. Its result depends only on the state and on the index at which it is
//     applied. So all nodes that apply the same log get the same state.
//   - [State] is an immutable version of everything that is registered, with its recent changes. A [Txn] applies
//     operations and returns the next version, which shares all data that did not change.
//   - [Catalog] holds the newest State. Readers get it without a lock, wait for an index, or subscribe to changes.
//
// Watchers follow the state, not a stream of events. A notified watcher reads the newest State and asks it what has
// changed since the index that the watcher knows. A slow watcher therefore needs no buffer and does not block others.
// Package node/watch builds the events of the HTTP API in this way.
//
// This package does no I/O, reads no clock and starts no goroutine.
package registry
