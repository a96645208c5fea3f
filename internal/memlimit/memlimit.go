// Package memlimit limits the memory for what a node keeps about the past, such as the history of instances that are gone. It also
// divides the memory limit of a node; see [Node].
//
// A budget depends only on the number of registered instances, like the memory that docs/explanation/scaling.md names. It never depends
// on the settings or the machine of a node, because all nodes must remove the same records from the replicated state. For the
// same reason, the size of a record is an estimate: a constant plus the length of its texts. A change of such a budget or
// estimate changes the hash of the state; see fsm.CommandVersion.
package memlimit

import "cmp"

// Records is the limit for one kind of record.
type Records int

// The budgets. The first four are for the replicated state.
const (
	Transitions  Records = iota // changes of the condition in the history
	Updates                     // other changes in the history
	Idempotency                 // results of writes with an idempotency key
	Maintenances                // of deregistered instances
	ChangeLogs                  // earlier versions of instances, for watches
	CallReports
)

// MaxInstances is the number of instances beyond which the budgets do not grow.
const MaxInstances = 100_000

// Bytes returns the limit for a registry with a number of instances.
func (b Records) Bytes(instances int) int {
	limit := [...]struct{ base, perInstance int }{
		Transitions:  {5 << 20, 512},
		Updates:      {1 << 20, 128},
		Idempotency:  {12 << 20, 256}, // 10 s, the timeout of the SDK, at 5,000 writes per second
		Maintenances: {2 << 20, 0},
		ChangeLogs:   {4 << 20, 1024},
		CallReports:  {3 << 20, 384},
	}[b]
	return limit.base + limit.perInstance*min(instances, MaxInstances)
}

// Node is the memory limit of one node in bytes. 0 stands for 1 GiB. Nodes can have different limits, so a share never decides
// how a log entry is applied. It decides only what a node accepts.
type Node uint64

func (m Node) fraction(divisor uint64) int {
	return int(min(cmp.Or(uint64(m), 1<<30), 1<<46) / divisor)
}

// PeerCalls returns the bytes for unfinished calls from other nodes.
func (m Node) PeerCalls() int { return m.fraction(8) }

// State returns how large the registry may become, as the catalog estimates its size.
func (m Node) State() int { return m.fraction(4) }

// Requests returns the bytes for requests in progress and unread answers. However large the machine is, clients need little more than
// one answer of the size of the state.
func (m Node) Requests(state int) int { return min(m.fraction(4), 128<<20+state) }

// Headers returns the bytes for the headers of requests that have no client yet.
func (m Node) Headers() int { return min(m.fraction(16), 256<<20) }

// Heartbeats returns the bytes for requests with heartbeats.
func (m Node) Heartbeats() int { return min(m.fraction(8), 128<<20) }

// Watches returns the bytes for the names and filters of open watches.
func (m Node) Watches() int { return min(m.fraction(8), 1<<30) }

// Encoding returns the bytes for the temporary buffers of the answers that are being built.
func (m Node) Encoding() int { return m.fraction(2) }

// Connections returns how many connections of clients may be open. An idle one takes about 20 KiB. While it sends large events, it
// takes up to 50 KiB, and 70 KiB with TLS.
func (m Node) Connections(tls bool) int {
	if tls {
		return m.fraction(80 << 10)
	}
	return m.fraction(64 << 10)
}

// LogBatch returns the bytes for one batch of Raft log entries. A node that catches up has about five batches in memory.
func (m Node) LogBatch() int { return m.fraction(24) }
