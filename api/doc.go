// Package api defines Muster's HTTP API as Go types and constants: paths, headers, bodies and error
// codes. It is shared by the server, the SDK and the CLI.
//
// A failed request returns a [Problem], which unwraps to the sentinel error for its [Code]. As a
// result, errors.Is(err, registry.ErrServiceNotFound) and similar checks behave the same on the
// client as on the server.
package api
