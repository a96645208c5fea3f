// Package calls tracks which applications call or watch each service, and which calls are failing.
//
// Clients count their calls and the tries within each call, and report these counts to one of
// the nodes. On each node, a [Monitor] keeps the following in memory:
//
//   - the reports from clients, for display, as far as they fit into a memory limit
//   - reports from mTLS listeners about which callers have connected
//   - the watches that are open on the node
//   - exact, cumulative request counters, which canary analysis and incident detection read
//     through a [Reader]
//
// This data is not replicated, so a monitor answers a query by merging the data from all nodes.
package calls
