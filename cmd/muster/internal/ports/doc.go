// Package ports chooses and opens listening ports for muster commands. If a port is unavailable, it
// reports the cause. The package also serves pprof profiles.
//
// This package is part of the muster CLI. It is not a stable API.
package ports
