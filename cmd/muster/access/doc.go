// Package access implements the commands that control access to services and to the cluster:
// allow, access, enforce and token.
//
// This package is part of the command line. It is not a stable API.
package access
