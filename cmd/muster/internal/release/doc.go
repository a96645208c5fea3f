// Package release implements the commands that shift traffic to a new version: split and rollout.
//
// This package is part of the muster CLI. It is not a stable API.
package release
