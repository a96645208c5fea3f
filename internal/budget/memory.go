package budget

import "cmp"

// Memory is the memory limit of one node in bytes. 0 stands for 1 GiB. Nodes can have different limits, so a share never decides
// how a log entry is applied. It decides only what a node accepts.
type Memory uint64

func (m Memory) share(divisor uint64) int { return int(min(cmp.Or(uint64(m), 1<<30), 1<<46) / divisor) }

// PeerCalls returns the bytes for unfinished calls from other nodes.
func (m Memory) PeerCalls() int { return m.share(8) }

// State returns how large the registry may become, as the catalog estimates its size.
func (m Memory) State() int { return m.share(4) }

// Requests returns the bytes for requests in progress and unread answers. However large the machine is, clients need little more than
// one answer of the size of the state.
func (m Memory) Requests(state int) int { return min(m.share(4), 128<<20+state) }

// Headers returns the bytes for the headers of requests that have no client yet.
func (m Memory) Headers() int { return min(m.share(16), 256<<20) }

// Heartbeats returns the bytes for requests with heartbeats.
func (m Memory) Heartbeats() int { return min(m.share(8), 128<<20) }

// Watches returns the bytes for the names and filters of open watches.
func (m Memory) Watches() int { return min(m.share(8), 1<<30) }

// Encoding returns the bytes for the temporary buffers of the answers that are being built.
func (m Memory) Encoding() int { return m.share(2) }

// Connections returns how many connections of clients may be open. An idle one takes about 20 KiB. While it sends large events, it
// takes up to 50 KiB, and 70 KiB with TLS.
func (m Memory) Connections(tls bool) int {
	if tls {
		return m.share(80 << 10)
	}
	return m.share(64 << 10)
}

// LogBatch returns the bytes for one batch of Raft log entries. A node that catches up has about five batches in memory.
func (m Memory) LogBatch() int { return m.share(24) }
