// Package quickstart implements the demo and dev commands, which run a local cluster for trying out
// Muster.
//
// This package is part of the muster CLI. It is not a stable API.
package quickstart
