// Package rollout runs rollouts on the leader. A rollout gives a new version, the canary, a growing
// share of the calls. It compares the canary with the rest, which are the versions without a share
// of their own, and then promotes it or rolls it back.
//
// This package only decides. The record is a [registry.Rollout], and package fsm turns decisions
// into shares. Only a new step or state is written to the log, so a new leader repeats the present
// step.
//
//   - controller.go: a goroutine for each active rollout, which takes a reading every 5 s
//   - readings.go: what a reading takes from the request counters of package calls and from the
//     instances
//   - verdict.go: when a step ends, and when the rollout does
//   - comparison.go: the tests for failures and latency within a step
//   - tries.go: the statistics of those tests
//   - warnings.go: what the owner should know, such as too few calls for a verdict in time
//   - progress.go: how other nodes learn what the leader has seen
//
// Decision 41 has the reasons for the rules, and simulation_test.go measures them.
//
// This package is part of the Muster server. It is not a stable API.
package rollout
