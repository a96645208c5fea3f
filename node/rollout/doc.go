// Package rollout runs canary analysis on the leader. It compares the canary (the new version) with
// the baseline (the accepted versions). The canary's traffic is capped at first. This package
// decides when to lift that cap, and whether to accept or reject the canary.
//
// The fsm package starts each rollout and records these decisions in a [registry.Rollout]. The
// measurements behind them are kept in the leader's memory, so the comparison starts over after a
// leader change.
//
// The code is organized as follows:
//
//   - controller.go runs one goroutine per active rollout.
//   - readings.go samples instance health and request counters. One sample, called a reading, is
//     taken every 5 seconds.
//   - verdict.go turns readings into decisions.
//   - evidence.go has the rules for a rollout that lacks calls or instances.
//   - comparison.go compares failure rates and latencies.
//   - tries.go implements the underlying statistical tests.
//   - progress.go lets other nodes query the leader for a rollout's progress.
//
// The rules are explained in docs/decisions/0041-rollouts-on-the-leader.md, and simulation_test.go
// measures how well they perform.
//
// This package is part of the Muster server. It is not a stable API.
package rollout
