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
// `scripts/long.sh slow-followers` uses the same mechanism to find flaky tests. It makes Raft
// followers apply entries late, which should not cause any test to fail.
package mutants
