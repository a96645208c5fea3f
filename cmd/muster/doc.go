// Muster is both the registry server and its command-line client. The server and dev commands run
// nodes, while commands such as register and discover talk to a running cluster.
//
// The command tree is defined in main.go. Each command group in the help output is implemented by
// its own package, and package cli contains the code that all commands share.
//
// The tests for all commands live in this package to keep builds fast. Each additional test binary
// would link in the server, which takes several seconds.
package main
