// Package mutants checks that the tests find bugs.
// It adds known bugs to the source, one at a time, and runs the tests that must then fail.
//
// A mutant replaces text in source files during the build, with the flag -overlay of go build. The files on disk do not
// change. Each replaced string must be in its file exactly once. If you change such a string, adapt the mutant.
//
// By default, the package checks that all mutants match the source and compile, and runs the tests of two. `make
// mutants` runs all. `scripts/long.sh slow-followers` checks the opposite: no test may fail after a change that is not
// a bug.
package mutants
