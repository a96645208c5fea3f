// Package client is the Go SDK of Muster. It registers instances, and discovers and watches
// services.
//
// A [Client] works with any node of a cluster and continues with another one if a node fails. One
// stream carries all services that an application uses into a cache in memory and, if configured,
// in a file. While no node responds, [Client.Discover] returns what the cache holds: only a
// response from the registry replaces it, never an error.
//
// The package does not choose instances or call them. Packages lb and client/mesh do that, with a
// Client as their source.
package client
