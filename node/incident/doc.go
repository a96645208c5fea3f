// Package incident finds the times in which the calls to a service fail, and records them in the
// history.
//
// Every node reads the request counters of all nodes with a [calls.Reader], and only the leader
// writes. So a new leader has the figures of an open incident, although the log has only its
// beginning.
//
//   - detector.go: the loop, and which records the leader proposes
//   - tracker.go: when an incident of one service begins and ends
//   - causes.go: the main cause, and the version or the instances that fail
//
// Decision 42 has the reasons for the rules.
//
// This package is part of the Muster server. It is not a stable API.
package incident
