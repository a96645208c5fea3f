// Package quickstart has the commands that run a cluster on one machine, to try Muster: demo and dev.
//
// This package is part of the command line. It is not a stable API.
package quickstart
