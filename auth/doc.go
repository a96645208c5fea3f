// Package auth contains the credentials of a cluster: tokens and their permissions, certificates
// and their roles, and the files that hold them. Package node decides what a caller may do.
// docs/reference/security.md has the rules.
//
// The SDK imports this package, so it must not depend on parts of the server.
// It is not a stable API.
package auth
