// Package quota shares a node's resources among its clients so that no single client can starve the
// others.
//
//   - [Memory] limits long-lived memory reservations and rejects clients that exceed their quota.
//   - [ConcurrencyLimit] limits short-lived work and queues any work over the limit.
//   - [Connections] closes connections when too many are open.
//
// Package node configures the limits and determines the cost of each request.
//
// This package is part of the Muster server. It is not a stable API.
package quota
