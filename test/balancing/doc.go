// Package balancing compares the load balancing strategies in package lb using real processes.
// Independent callers send traffic to a set of servers, some of which are slow or fail temporarily.
//
// The results depend on the machine, so the comparisons are written as benchmarks. `scripts/long.sh
// latency` runs two short ones. `scripts/long.sh balancing` runs each strategy with 20 callers and
// 20 servers, and prints the results reported in docs/explanation/benchmarks-features.md.
package balancing
