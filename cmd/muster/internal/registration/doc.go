// Package registration implements the commands that register instances and change their status:
// register, run, apply, sync, deregister, health and maintenance.
//
// This package is part of the muster CLI. It is not a stable API.
package registration
