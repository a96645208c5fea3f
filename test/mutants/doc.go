// Package mutants uses mutation testing to check that the test suite catches bugs. It introduces
// known bugs into the source, one at a time, and verifies that the relevant tests fail.
//
// A mutant replaces text in source files at build time using `go build -overlay`, so the files on
// disk are not modified. Each replaced string must occur exactly once in its file. If you change
// such a string, update the mutant.
//
// By default, the package checks that all mutants match the source and compile, and runs the tests
// for two of them. `make mutants` runs the tests for all of them. `scripts/long.sh slow-followers`
// checks the converse: that no test fails after a harmless change.
package mutants
