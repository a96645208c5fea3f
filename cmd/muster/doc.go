// Command muster runs nodes of the registry (server, dev) and is the command line client for a cluster (register,
// discover and others).
//
// main.go builds the tree of commands. settings.go decides which flags can come from the environment or a file, and
// config_file.go reads that file. connection_flags.go has what all client commands share. This package has the flags
// and the output of the commands. A feature with logic of its own has a subdirectory.
package main
