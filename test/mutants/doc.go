// Package mutants uses mutation testing to check that the test suite catches bugs. It introduces
// known bugs into the source, one at a time, and verifies that the relevant tests fail.
//
// A mutant replaces text in source files at build time using `go build -overlay`, so the files on
// disk are not modified. Each replaced string must occur exactly once in its file. If you change
// such a string, update the mutant.
//
// By default, every mutant is compiled, but the tests are run against only two of them. Use
// `make mutants` to run the tests against all mutants.
//
// `scripts/long.sh slow-followers` also patches the source at build time, but its purpose is to
// find flaky tests. Its patch makes Raft followers apply log entries late. A well-written test
// still passes with this delay.
package mutants
