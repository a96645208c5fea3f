// Package auth implements cluster credentials: tokens and their permissions, certificates and their
// roles, and the files that store them. Authorization decisions are made in package node. See
// docs/reference/security.md for the rules.
//
// The SDK imports this package, so it must not depend on server packages. It is not a stable API.
package auth
