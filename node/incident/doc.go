// Package incident detects incidents and records them in the service's history. An incident is a
// period during which calls to a service are failing.
//
// Only the leader records incidents. The statistics for an ongoing incident are not stored in the
// Raft log, so every node tracks the cluster's request counters with a [calls.Reader]. This lets a
// new leader take over in the middle of an incident.
//
// The main files are:
//
//   - detector.go runs the detection loop and proposes records on the leader.
//   - tracker.go decides when an incident begins and ends for a single service.
//   - causes.go identifies the main cause and the failing version or instances.
//
// For the detection rules, see docs/decisions/0042-incidents-in-the-history.md.
//
// This package is part of the Muster server. It is not a stable API.
package incident
