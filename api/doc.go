// Package api is the HTTP contract of Muster: its paths, headers, bodies and error codes as Go
// types. Server, SDK and command line share it.
//
// A failed call returns a [Problem], which unwraps to the sentinel error of its [Code]. So
// errors.Is gives the same result in the client as in the server, for example with
// registry.ErrServiceNotFound.
package api
