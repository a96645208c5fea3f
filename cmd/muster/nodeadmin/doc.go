// Package nodeadmin implements the commands that run a node or manage its files: server, recover
// and tls.
//
// This package is part of the command line. It is not a stable API.
package nodeadmin
