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

// logCache is a [raft.LogCache] that leaves out large entries, because the library limits only
// their number.
type logCache struct {
	*raft.LogCache
	disk raft.LogStore
}

func newLogCache(disk raft.LogStore) (logCache, error) {
	cache, err := raft.NewLogCache(cachedEntries, disk)
	return logCache{LogCache: cache, disk: disk}, err
}

// StoreLog implements [raft.LogStore].
func (c logCache) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements [raft.LogStore]. It is safe to bypass the cache, because the cache can't
// have older entries with the same indexes: Raft deletes an entry before it replaces it, and that
// empties the cache.
func (c logCache) StoreLogs(entries []*raft.Log) error {
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return len(e.Data) > maxCachedEntryBytes }) {
		return c.disk.StoreLogs(entries)
	}

	// The cache gets copies. On the leader, an entry is a field of a larger value that also holds
	// the results of its writes, and a pointer to the entry would keep all of that in memory.
	copies := make([]*raft.Log, len(entries))
	for n, entry := range entries {
		copies[n] = new(*entry)
	}
	return c.LogCache.StoreLogs(copies)
}
