package budget

import "cmp"

// Memory is the memory limit of one node in bytes. 0 stands for 1 GiB. Nodes can have different limits, so a share never decides
// how a log entry is applied. It decides only what a node accepts.
type Memory uint64

func (m Memory) share(divisor uint64) int { return int(min(cmp.Or(uint64(m), 1<<30), 1<<46) / divisor) }

// PeerCalls returns the bytes for unfinished calls from other nodes.
func (m Memory) PeerCalls() int { return m.share(8) }
