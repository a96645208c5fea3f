// Package calls tracks which applications call or watch each service, and which calls are failing.
//
// Each client counts its calls, including every individual attempt, and reports the counts to any
// node. That node's [Monitor] keeps the reports in memory and also tracks the node's open watches.
// To serve a query, a monitor merges the data from all nodes. None of this data is replicated.
//
// A monitor also stores the callers reported by mTLS listeners (listener_reports.go), and maintains
// cumulative request counters (counters.go). Canary analysis and incident detection read these
// counters through a [Reader].
package calls
