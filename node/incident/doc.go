// Package incident detects incidents and records them in the service's history. An incident is a
// period during which calls to a service are failing.
//
// Only the leader records incidents, and the Raft log does not hold the statistics of an ongoing
// one. Every node therefore tracks the cluster's request counters with a [calls.Reader], so that a
// new leader can take over in the middle of an incident.
//
//   - detector.go runs the detection loop and proposes records on the leader.
//   - tracker.go decides when an incident begins and ends for a single service.
//   - causes.go identifies the main cause and the failing version or instances.
//
// Design decision 42 explains the rules.
//
// This package is part of the Muster server. It is not a stable API.
package incident
