package raftlog

import (
	"slices"

	"github.com/hashicorp/raft"
)

// The newest log entries stay in memory for followers that are slightly behind: 2 MiB at most.
const (
	cachedEntries       = 64
	maxCachedEntryBytes = 32 << 10
)

// logCache is a [raft.LogCache] that leaves out large entries, because the library limits only their number.
type logCache struct {
	*raft.LogCache
	disk raft.LogStore
}

func newLogCache(disk raft.LogStore) (logCache, error) {
	cache, err := raft.NewLogCache(cachedEntries, disk)
	return logCache{cache, disk}, err
}

// StoreLog implements [raft.LogStore].
func (c logCache) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements [raft.LogStore]. The cache can't have other entries with the same indexes: Raft deletes an entry
// before it replaces it, and that empties the cache.
func (c logCache) StoreLogs(entries []*raft.Log) error {
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return len(e.Data) > maxCachedEntryBytes }) {
		return c.disk.StoreLogs(entries)
	}
	// On the leader, an entry is a part of a larger value with the results of its writes, which must not stay in
	// memory.
	copies := make([]*raft.Log, len(entries))
	for n, entry := range entries {
		copies[n] = new(*entry)
	}
	return c.LogCache.StoreLogs(copies)
}
