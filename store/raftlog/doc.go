// Package raftlog stores what hashicorp/raft keeps on disk: the log, the current term and vote, and
// the snapshots.
//
// hashicorp/raft and bbolt trust the disk. A single flipped bit could change a command, or make a
// node vote twice in a term. This package adds what they lack:
//
//   - Every log entry, the record of the term and vote, and every snapshot has a checksum and
//     belongs to one node.
//   - A node refuses to start if its files may lack a vote that it gave or a write that it
//     acknowledged. The error says what to do: the node can always join again with an empty disk.
//   - After the first failed write, nothing more is written or read, and the process must exit. The
//     content of a disk is unknown after a failed sync.
//
// A corrupted snapshot is moved to the quarantine directory, and an older one is used instead.
//
// The files are in the directory raft of the data directory: raft.db holds the log, the term and
// the vote; the directory snapshots holds the snapshots.
//
// This package is part of the Muster server. It is not a stable API.
package raftlog
