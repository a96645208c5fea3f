// Package testutil has helpers for tests: random numbers that can be repeated, waiting for a condition,
// corrupted files, and watchers.
//
// It imports no other package of this module, so the tests of every package can use it.
// Clusters for tests are in package testcluster.
package testutil
