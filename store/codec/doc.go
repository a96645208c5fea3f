// Package codec implements the binary encoding of service instances and registry operations. Other
// packages use [Coder] to define the encoding of their own records.
//
// The encoding is canonical: equal records encode to identical bytes regardless of map order, so
// encoded records can be compared and hashed. [Digest] is a fingerprint of an instance's
// client-supplied fields, and [Hash] is a fingerprint of a node's entire state.
//
// The same encoding is used in the Raft log, checkpoints, snapshots and RPCs between nodes.
// [AppendChecksummed] and [Writer] add checksums to detect corruption.
package codec
