package sidecar

// Between two garbage collections, the heap of a proxy grows by heapGrowth bytes, within these
// percentages of its size. It is usually so small that Go's default of 100% spends a tenth of the
// CPU time on collections. But it grows with each instance that is called, and then the garbage
// would take most of the memory. `make bench-proxy` shows the effect on CPU time and memory.
const (
	heapGrowth   = 20 << 20
	minGCPercent = 50
	maxGCPercent = 300
)

// gcPercent returns by how many percent a heap with live bytes may grow.
func gcPercent(live uint64) int {
	return int(min(max(100*heapGrowth/max(live, 1), minGCPercent), maxGCPercent))
}
