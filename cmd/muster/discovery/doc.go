// Package discovery has the commands that find services and say how they are called: services,
// discover, watch and policy.
//
// This package is part of the command line. It is not a stable API.
package discovery
