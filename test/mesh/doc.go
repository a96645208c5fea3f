// Package mesh tests calling services by name while instances and registry nodes restart or fail.
// Instances and nodes run as separate processes, and every POST request that is handled is tracked
// by ID.
//
// The tests are short by default. `scripts/long.sh mesh` runs them with 20 instances and 500 calls
// per second.
package mesh
