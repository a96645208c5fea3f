// Muster is both the registry server and its command-line client. The server and dev commands run
// nodes, while commands such as register and discover talk to a running cluster.
//
// The command tree is defined in main.go. Each command group in the help output is implemented by
// its own package, and package cli contains the code that all commands share.
//
// The command-line tests for all groups live in this package, because every additional test binary
// that links the server takes several seconds to build.
package main
