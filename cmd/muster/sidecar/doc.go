// Package sidecar implements 'muster proxy'. It also provides the proxy and identity flags and the
// startup code that this command shares with 'muster run'.
//
// This package is part of the command-line tool and is not a stable API.
package sidecar
