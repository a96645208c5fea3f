// Package calls tracks which applications call or watch each service, and which calls are failing.
//
// Each client counts its calls and their individual attempts, and reports the counts to one of the
// nodes. Each node has a [Monitor] that keeps these reports in memory and tracks the node's open
// watches. The data is not replicated, so a monitor answers a query by merging the data from all
// nodes.
//
// Monitors also receive reports from mTLS listeners, which list the callers that have connected. In
// addition, they maintain cumulative request counters. Canary analysis and incident detection read
// these counters through a [Reader].
package calls
