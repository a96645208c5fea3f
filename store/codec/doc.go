// Package codec encodes instances and operations. It also provides [Coder], which the state tables
// use to encode their other records.
//
// The encoding is canonical: equal records encode to identical bytes regardless of map order, so
// encoded records can be compared and hashed. [Digest] identifies the document that a client
// registered, and [Hash] identifies a node's entire state.
//
// The same encoding is used in the Raft log, checkpoints, snapshots and RPCs between nodes, where
// the records are protected by checksums; see [AppendChecksummed] and [Writer].
package codec
