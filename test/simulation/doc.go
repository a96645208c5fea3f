// Package simulation runs clusters in virtual time, so that an hour of operation with many faults
// takes seconds. Each cluster runs in a [testing/synctest] bubble, whose clock advances whenever
// all goroutines are blocked.
//
// The network and disks are simulated in memory, because goroutines blocked on real I/O would stop
// the clock. The network can delay and drop traffic, create partitions, simulate firewalls and MTU
// mismatches, and hold back individual Raft messages. Disks can be slow or hang, and they lose
// unsynced data when a process is killed. The rest of each node is real: membership, Raft, the
// state machine, writes, leases and watches.
//
// Each cluster uses its own mix of settings and faults. Faults are injected at critical moments,
// such as during elections. The tests do not control the exact order of messages.
//
// The simulation does not cover HTTP, clock skew or paused processes. See test/chaos, test/faults
// and test/integration for those.
package simulation
