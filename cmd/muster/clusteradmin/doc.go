// Package clusteradmin has the commands that operate a running cluster and its backups: cluster and
// snapshot.
//
// This package is part of the command line. It is not a stable API.
package clusteradmin
