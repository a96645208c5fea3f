// Package sidecar has the command proxy. It also has the flags and the start of a proxy and of an
// identity, which muster run uses too.
//
// This package is part of the command line. It is not a stable API.
package sidecar
