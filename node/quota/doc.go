// Package quota shares a node's resources among its clients so that no single client can starve the
// others.
//
//   - [Memory] limits the memory held by requests and watches. It rejects clients that exceed their
//     quota.
//   - [ConcurrencyLimit] limits how many short operations run at once, and queues the rest.
//   - [Connections] closes connections when too many are open.
//
// The limits and the cost of each request are set by the node package.
//
// This package is part of the Muster server. It is not a stable API.
package quota
