// Package testcluster starts Muster clusters for tests and injects faults into them.
//
//   - [StartNodes] starts nodes inside the test process. Connections between them can be
//     interrupted.
//   - [StartProcesses] starts real server processes, which a test can kill, pause and restart.
//   - [StartInNamespaces] runs each process in its own network namespace, so that a test can create
//     one-way partitions and delay, drop or duplicate packets.
//   - [StartSites] starts two secure clusters connected by a slow link that a test can cut.
//   - [Secure] enables TLS, gossip encryption and tokens.
//   - [NewDisk] mounts a file system that can simulate a power failure or stalled writes.
//
// Only tests import this package. Each test is responsible for checking how the cluster behaves.
package testcluster
