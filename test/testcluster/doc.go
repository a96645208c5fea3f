// Package testcluster starts Muster clusters for tests and injects faults into them.
//
//   - [StartNodes] starts nodes inside the test process. Connections between them can be interrupted.
//   - [StartProcesses] starts real server processes, which a test can kill, pause and restart.
//   - [StartInNamespaces] gives each process a network namespace of its own, so that a test can cut single directions,
//     and delay, lose or duplicate packets.
//   - [StartSites] starts two secure clusters, with a slow link between them that a test can cut.
//   - [Secure] gives the processes TLS, encrypted gossip and tokens.
//   - [NewDisk] mounts a file system that can lose power or hang.
//
// The package does not check results. Only tests import it.
package testcluster
