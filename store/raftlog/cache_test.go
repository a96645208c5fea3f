package raftlog

import (
	"runtime"
	"testing"
	"weak"

	"github.com/hashicorp/raft"
)

// noDisk accepts entries and keeps none.
type noDisk struct{ raft.LogStore }

func (noDisk) StoreLogs([]*raft.Log) error    { return nil }
func (noDisk) GetLog(uint64, *raft.Log) error { return raft.ErrLogNotFound }

func TestCacheKeepsOnlyCopiesOfSmallEntries(t *testing.T) {
	cache, err := newLogCache(noDisk{})
	if err != nil {
		t.Fatal(err)
	}
	for size, want := range map[int]bool{maxCachedEntryBytes: true, maxCachedEntryBytes + 1: false} {
		entry := &raft.Log{Index: uint64(size), Data: make([]byte, size)}
		original := weak.Make(entry)
		if err := cache.StoreLog(entry); err != nil {
			t.Fatal(err)
		}
		if runtime.GC(); original.Value() != nil {
			t.Errorf("the entry of %d bytes is still in memory, want at most a copy", size)
		}
		if cached := cache.GetLog(uint64(size), new(raft.Log)) == nil; cached != want {
			t.Errorf("an entry of %d bytes is cached: %t, want %t", size, cached, want)
		}
	}
}
