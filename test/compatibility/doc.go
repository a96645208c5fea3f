// Package compatibility compares what users can name with the latest release: the Go API of the
// supported packages, routes, parameters, JSON fields, metrics, commands and flags. A name may be
// removed or changed only if a new line of the changelog has it in backticks.
//
// The routes and the flags come from api/openapi.yaml and docs/reference/cli.md, which other tests
// compare with the code.
package compatibility
