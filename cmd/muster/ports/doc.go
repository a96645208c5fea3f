// Package ports allocates and opens the ports that commands listen on, explains why a port is
// unavailable, and serves pprof profiles.
//
// This package is part of the command line. It is not a stable API.
package ports
