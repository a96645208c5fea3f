// Package auth has what closes a cluster: tokens and their rights, certificates and their roles, and the files that hold them.
// Package node decides what a caller may do. docs/security.md describes the whole.
//
// The package uses only the standard library, because the SDK imports it. It is not a stable API.
package auth
