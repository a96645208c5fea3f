// Package access has the commands that control who may call a service or use the cluster: allow,
// access, enforce and token.
//
// This package is part of the command line. It is not a stable API.
package access
