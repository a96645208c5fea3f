// Package incident detects periods during which calls to a service are failing, and records them in
// the history.
//
// Only the leader writes records, but every node follows the cluster's request counters with a
// [calls.Reader]. A new leader therefore already has the statistics for an ongoing incident, even
// though the Raft log contains only the start of that incident.
//
//   - detector.go runs the detection loop and proposes records on the leader.
//   - tracker.go decides when an incident begins and ends for a single service.
//   - causes.go identifies the main cause and the failing version or instances.
//
// Design decision 42 explains the rules.
//
// This package is part of the Muster server. It is not a stable API.
package incident
