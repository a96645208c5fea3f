// Package calls tells which applications call and watch a service, and which calls fail.
//
// A client counts its calls and their tries, and reports them to any node. The [Monitor] of that
// node keeps the reports in memory, together with the node's open watches. To serve a query, a
// monitor merges the data of all nodes. None of this is part of the replicated state.
//
// A monitor also keeps the callers that listeners with mutual TLS report (listener_reports.go), and
// cumulative request counters, which rollouts and incidents follow with a [Reader] (counters.go).
package calls
