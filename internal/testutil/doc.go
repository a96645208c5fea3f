// Package testutil provides test helpers for generating reproducible random numbers, waiting for
// conditions, corrupting files and working with watchers.
//
// It imports no other package in this module, so any package's tests can use it. For test clusters,
// see package testcluster.
package testutil
