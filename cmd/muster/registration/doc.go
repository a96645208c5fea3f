// Package registration has the commands that register instances and change their status: register,
// run, apply, sync, deregister, health and maintenance.
//
// This package is part of the command line. It is not a stable API.
package registration
