// Package diagnosis implements the troubleshooting commands 'muster calls', 'muster why' and
// 'muster doctor'.
//
// 'muster why --follow' polls in why_follow.go. It prints new events of the history
// (follow_history.go, follow_crashes.go) and outages of the cluster (follow_outage.go). It also
// observes the present state (follow_nodes.go, follow_services.go, follow_instances.go), decides
// which changes have lasted long enough (follow_troubles.go), and words them (follow_lines.go).
//
// This package is part of the muster CLI. It is not a stable API.
package diagnosis
