// Package rollout runs canary analysis on the leader. It compares the canary (the new version) with
// the baseline (the accepted versions), decides when to lift the initial cap on the canary's
// traffic, and finally accepts or rejects the canary.
//
// Package fsm starts each rollout and stores these decisions in a [registry.Rollout]. Nothing else
// is written to the Raft log, so the comparison starts over after a leader change.
//
//   - controller.go runs one goroutine per active rollout.
//   - readings.go samples instance health and request counters. One sample, called a reading, is
//     taken every 5 seconds.
//   - verdict.go turns readings into decisions.
//   - comparison.go compares failure rates and latencies.
//   - tries.go implements the underlying statistical tests.
//   - progress.go lets other nodes query the leader for a rollout's progress.
//
// Design decision 41 explains the rules, and simulation_test.go measures how well they perform.
//
// This package is part of the Muster server. It is not a stable API.
package rollout
