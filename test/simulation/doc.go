// Package simulation runs clusters in virtual time, so that an hour with many faults takes seconds. Each cluster runs
// in a bubble of [testing/synctest], whose clock advances whenever all goroutines wait.
//
// Network and disks are in memory, because goroutines that wait for real ones would stop the clock. The network delays,
// loses and cuts traffic, has firewalls and wrong MTUs, and holds back single messages of Raft. The disks are slow or
// hang, and lose what was not synced when a process is killed. Everything else of a node is real: membership, Raft, the
// state machine, writes, leases and watches.
//
// Each cluster has its own mix of settings and faults. It aims the faults at moments such as an election, but no test
// gives the order of the messages.
//
// The simulation has no HTTP, no clocks that differ between nodes, and no paused processes. These are tested by
// test/chaos, test/faults and test/integration.
package simulation
