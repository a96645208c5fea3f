// Command muster runs nodes of the registry (server, dev) and is the command line client for a
// cluster (register, discover and others).
//
// main.go has the tree of commands. Each group of the help is a package with the flags and the
// output of its commands, and the package cli has what all commands share.
//
// The tests that run command lines are in this package, for all groups, because each further test
// binary that links the server takes several seconds to build.
package main
