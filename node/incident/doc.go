// Package incident detects periods during which calls to a service are failing, and records them in
// the history.
//
// Only the leader records incidents, but every node tracks the cluster's request counters with a
// [calls.Reader]. If the leader changes during an incident, the new leader therefore already has
// the statistics, even though the Raft log records only that the incident started.
//
//   - detector.go runs the detection loop and proposes records on the leader.
//   - tracker.go decides when an incident begins and ends for a single service.
//   - causes.go identifies the main cause and the failing version or instances.
//
// Design decision 42 explains the rules.
//
// This package is part of the Muster server. It is not a stable API.
package incident
