// Package raftlog provides durable storage for hashicorp/raft: the log, the current term and vote,
// and snapshots.
//
// Both hashicorp/raft and bbolt trust the disk, so a single flipped bit could alter a command or
// cause a node to vote twice in one term. This package adds the missing safeguards:
//
//   - All stored data is checksummed and tied to the node that wrote it.
//   - A node refuses to start if a vote or an acknowledged write may be missing from its disk. The
//     error message explains how to recover. Rejoining the cluster with an empty disk is always
//     possible.
//   - After the first failed write, all further reads and writes fail and the process must exit,
//     because the contents of the disk are unknown after a failed sync.
//
// A corrupted snapshot is moved to the quarantine directory, and an older one is used instead.
//
// The files are stored in the raft subdirectory of the data directory. The log, term and vote are
// in raft.db, and snapshots are in the snapshots directory.
//
// This package is part of the Muster server. It is not a stable API.
package raftlog
