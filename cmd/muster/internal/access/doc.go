// Package access implements the "allow", "access", "enforce" and "token" commands, which control
// access to services and to the cluster.
//
// This package is part of the muster CLI. It is not a stable API.
package access
