// Package codec encodes instances and operations, and has the [Coder] with which the tables encode
// their other records.
//
// The encoding of a record is canonical: equal records have equal bytes, whatever the order of
// their maps. So the bytes can be compared and hashed. [Digest] identifies the document that a
// client registered, and [Hash] the whole state of a node.
//
// The log, the checkpoint, snapshots and calls between nodes all contain these records, with
// checksums: see [AppendChecksummed] and [Writer].
package codec
