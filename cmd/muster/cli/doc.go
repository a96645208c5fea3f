// Package cli contains the code shared by all muster commands: standard streams, global flags,
// settings from the environment and the configuration file, argument validation, requests to the
// cluster, output formatting and exit statuses.
//
// It does not import any command package or link the server.
//
// This package is part of the command line. It is not a stable API.
package cli
