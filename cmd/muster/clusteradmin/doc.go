// Package clusteradmin implements the cluster and snapshot commands, which manage a running
// cluster and its backups.
//
// This package is part of the command line. It is not a stable API.
package clusteradmin
