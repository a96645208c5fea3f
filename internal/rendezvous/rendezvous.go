// Package rendezvous implements rendezvous hashing, which assigns each key to the node with the
// highest score for that key. When a node is added or removed, only that node's keys move.
package rendezvous

import "github.com/cespare/xxhash/v2"

// Hash returns the hash of a key or of the name of a node.
func Hash(s string) uint64 { return xxhash.Sum64String(s) }

// Score returns the score of a node for a key. Both are given as their [Hash].
func Score(key, node uint64) uint64 {
	x := key ^ node
	x ^= x >> 32
	x *= 0xD6E8FEB86659FD93
	x ^= x >> 32
	x *= 0xD6E8FEB86659FD93
	return x ^ x>>32
}
