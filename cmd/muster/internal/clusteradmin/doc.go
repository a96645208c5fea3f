// Package clusteradmin implements 'muster cluster' and 'muster snapshot', which manage a running
// cluster and its backups.
//
// This package is part of the muster CLI. It is not a stable API.
package clusteradmin
