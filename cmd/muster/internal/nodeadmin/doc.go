// Package nodeadmin implements 'muster server', 'muster recover' and 'muster tls'. These commands
// run a node or manage its files.
//
// This package is part of the muster CLI. It is not a stable API.
package nodeadmin
