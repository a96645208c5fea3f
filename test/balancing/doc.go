// Package balancing compares the strategies of package lb with real processes: independent callers, and servers some of
// which are slow or fail for a while.
//
// The results depend on the machine, so the comparisons are benchmarks. `scripts/long.sh latency` runs two short ones.
// `scripts/long.sh balancing` runs each strategy with 20 callers and 20 servers, and
// prints the figures of docs/explanation/benchmarks-features.md.
package balancing
