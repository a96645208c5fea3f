// Package sidecar implements 'muster proxy'. It also contains the code that 'muster run' reuses:
// the proxy flags, the identity flags and the startup logic.
//
// This package is part of the muster CLI. It is not a stable API.
package sidecar
