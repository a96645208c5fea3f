// Package release implements the commands that shift traffic to a new version: split and rollout.
//
// This package is part of the command line. It is not a stable API.
package release
