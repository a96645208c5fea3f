// Package rollout judges rollouts on the leader. It compares the canary, which is the new version, with
// the baseline, which are the accepted versions. It ends the first step, and gives the verdict.
//
// Package fsm starts a rollout, and stores the decisions in a [registry.Rollout]. Nothing else is
// written to the log, so a new leader begins the comparison again.
//
//   - controller.go: a goroutine for each running rollout, which takes a reading every 5 s
//   - readings.go: what a reading takes from the request counters of package calls and from the
//     instances
//   - verdict.go: the rules that turn the readings into decisions
//   - comparison.go: the tests for failures and latency
//   - tries.go: the statistics of those tests
//   - progress.go: how other nodes learn what the leader has seen
//
// Decision 41 has the reasons for the rules, and simulation_test.go measures them.
//
// This package is part of the Muster server. It is not a stable API.
package rollout
