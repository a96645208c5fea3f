// Package catalog keeps the services and instances of a node in memory.
//
//   - [State] is an immutable version of everything that is registered, with a log of its recent
//     changes. A [Txn] applies operations and returns the next version, which shares all data that
//     did not change.
//   - [Catalog] holds the newest State. Readers get it without a lock, wait for an index, or
//     subscribe to changes.
//
// A State holds its instances encoded, and decodes them for its readers.
// Two reads may return different pointers to equal instances.
//
// Watchers follow the state, not a stream of events. A notified watcher reads the newest State and
// asks it what has changed since the index that the watcher knows. A slow watcher therefore needs
// no buffer and does not block others. Package node/watch builds the events of the HTTP API in this
// way.
//
// This package does no I/O, reads no clock and starts no goroutine.
//
// This package is part of the Muster server. It is not a stable API.
package catalog
