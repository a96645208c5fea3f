package codec

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// digestSize is the number of hexadecimal digits in a [Digest].
const digestSize = 32

// Digest identifies the document that a client registered. It ignores the fields that the registry
// sets, such as the status, the indexes and the results of the checks. It also ignores the
// registration ID, the display name, and the order of tags and checks.
func Digest(i *registry.Instance) string {
	document := *i
	document.Tags = sorted(i.Tags, strings.Compare)
	document.Checks = sorted(i.Checks, func(a, b registry.Check) int { return strings.Compare(a.Name, b.Name) })
	sum := sha256.Sum256(Append(make([]byte, 0, 512), func(c *Coder) { documentFields(c, &document, false) }))
	return hex.EncodeToString(sum[:digestSize/2])
}

// ReportDigest identifies the status and the output of a check. It has the size of a [Digest].
func ReportDigest(status registry.Status, output string) string {
	sum := sha256.Sum256([]byte(string(status) + "\x00" + output))
	return hex.EncodeToString(sum[:digestSize/2])
}

func sorted[T any](list []T, compare func(a, b T) int) []T {
	if slices.IsSortedFunc(list, compare) {
		return list
	}
	return slices.SortedFunc(slices.Values(list), compare)
}

// Hash is the hash of a set of records. It can be updated with each change of the set, in any
// order. Equal sets have the same hash, and the empty set has the zero Hash. The hash reveals
// faults, but not attacks: an attacker can construct different sets with the same hash.
type Hash [sha256.Size]byte

// Add adds an instance to the set, with the SHA-256 of its encoding.
// The set must not contain the instance.
func (h *Hash) Add(i *registry.Instance) {
	h.AddAll(sha256.Sum256(AppendInstance(make([]byte, 0, 512), i)))
}

// AddBytes adds a record other than an instance, given in parts.
// It must begin with '#', which no encoded instance does.
func (h *Hash) AddBytes(parts ...[]byte) {
	sum := sha256.New()
	for _, part := range parts {
		sum.Write(part) // never returns an error
	}
	h.AddAll(Hash(sum.Sum(nil)))
}

// AddAll adds the records of another set. The two sets must have no common record.
func (h *Hash) AddAll(other Hash) { h.combine(other, false) }

// RemoveAll removes the records of another set. The set must contain all of them.
func (h *Hash) RemoveAll(other Hash) { h.combine(other, true) }

// combine adds or subtracts the hashes as four numbers of 64 bits. An exclusive or would not do:
// with it, a record that is in the set twice would look like a missing record.
func (h *Hash) combine(other Hash, subtract bool) {
	for at := 0; at < len(h); at += 8 {
		n := binary.BigEndian.Uint64(other[at:])
		if subtract {
			n = -n
		}
		binary.BigEndian.PutUint64(h[at:], binary.BigEndian.Uint64(h[at:])+n)
	}
}

// String returns the hash in hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }
