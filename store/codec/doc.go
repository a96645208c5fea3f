// Package codec encodes instances and operations. Other records in the replicated state define
// their own encoding using [Coder].
//
// The encoding is canonical: equal records encode to identical bytes regardless of map order, so
// encoded records can be compared and hashed. [Digest] is a fingerprint of an instance's
// client-supplied fields, and [Hash] is a fingerprint of a node's entire state.
//
// The same encoding is used in the Raft log, checkpoints, snapshots and RPCs between nodes, where
// the records are protected by checksums; see [AppendChecksummed] and [Writer].
package codec
