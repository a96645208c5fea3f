// Command muster runs nodes of the registry (server, dev) and is the command line client for a cluster (register, discover
// and others).
//
// main.go builds the tree of commands. settings.go reads flags from the environment and from the configuration file.
// connection_flags.go has what all client commands share.
package main
