// Package faults injects one kind of fault again and again into a cluster of real processes under load: killed and
// paused nodes, power failures, restarts, lost responses and wrong clocks. After each fault it checks that no
// acknowledged write is lost.
//
// The tests are short by default. `scripts/long.sh faults` runs them for hours.
package faults
