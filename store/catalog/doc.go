// Package catalog is a node's in-memory store of services and instances.
//
//   - [State] is an immutable version of everything that is registered, together with a log of
//     recent changes. A [Txn] applies operations and returns the next version, which shares all
//     unchanged data with the previous one.
//   - [Catalog] holds the latest State. Readers can load it without locking, wait for an index, or
//     subscribe to changes.
//
// A State stores instances in encoded form and decodes them on read, so two reads may return
// distinct pointers to equal instances.
//
// There is no event stream for watchers to consume. Instead, when a watcher is notified, it loads
// the latest State and asks what has changed since the last index it saw. A slow watcher therefore
// requires no buffering and never blocks other watchers. Package node/watch builds the HTTP API's
// events this way.
//
// This package performs no I/O, does not read the clock and starts no goroutines.
//
// This package is part of the Muster server. It is not a stable API.
package catalog
