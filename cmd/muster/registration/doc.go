// Package registration implements the commands that register instances and change their status:
// register, run, apply, sync, deregister, health and maintenance.
//
// This package is part of the command-line tool and is not a stable API.
package registration
