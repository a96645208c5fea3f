// Package cli contains the code shared by all muster commands: standard streams, global flags,
// settings from the environment and the configuration file, argument validation, requests to the
// cluster, output formatting and exit statuses.
//
// It does not depend on the server or on the packages that implement the commands.
//
// This package is part of the muster CLI. It is not a stable API.
package cli
