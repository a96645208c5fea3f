// Package quota divides the resources of a node among its clients, so that one client can't take
// what the others need.
//
//   - A [Memory] is for memory that a client can reserve for a long time. It refuses a client that
//     exceeds its quota.
//   - A [ConcurrencyLimit] is for work that ends by itself.
//     It queues the work that exceeds the limit.
//   - [Connections] closes connections when there are too many.
//
// Package node sets the sizes and decides what a request costs.
//
// This package is part of the Muster server. It is not a stable API.
package quota
