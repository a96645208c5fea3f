// Package cli has what all commands of muster share: the streams of the program, the common flags,
// settings from the environment and from a file, the checks of arguments, requests to a cluster,
// the output and the exit status.
//
// It imports no package with commands, and it does not link the server.
//
// This package is part of the command line. It is not a stable API.
package cli
