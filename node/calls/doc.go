// Package calls tracks which applications call or watch each service, and which calls are failing.
//
// A client counts its calls and their tries, and reports them to any node. The [Monitor] of that
// node keeps the reports in memory, together with the node's open watches. To serve a query, a
// monitor merges the data from all nodes. None of this is part of the replicated state.
//
// A monitor also stores the callers reported by mTLS listeners (listener_reports.go), and maintains
// cumulative request counters (counters.go). Canary analysis and incident detection read these
// counters through a [Reader].
package calls
