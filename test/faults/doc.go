// Package faults repeatedly injects one kind of fault into a cluster of real processes under load.
// The faults include node crashes, process pauses, power failures, restarts, lost responses and
// clock skew. After each fault, the tests check that no acknowledged write was lost.
//
// The tests are short by default. `scripts/long.sh faults` runs them for hours.
package faults
