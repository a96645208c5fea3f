package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// Token is a token as the cluster stores it, without its secret.
type Token struct {
	// Name identifies the client. Several tokens can have the same name, as during a rotation. They
	// share the client's idempotency keys and watches.
	Name string

	Hash        Hash
	Permissions Permissions
	CreatedAt   int64 // in nanoseconds since 1970
	ExpiresAt   int64 // likewise; 0 means never
}

// ID returns the public identifier of the token.
func (t *Token) ID() string { return t.Hash.ID() }

// Expired reports whether the token has expired at a time.
func (t *Token) Expired(at time.Time) bool {
	return t.ExpiresAt != 0 && at.UnixNano() >= t.ExpiresAt
}

// Validate returns nil or a [registry.InvalidError].
func (t *Token) Validate() error {
	if !registry.ValidName(t.Name) {
		return &registry.InvalidError{Field: "name", Reason: "must have the same format as a service name, " +
			"for example web-shop"}
	}
	return t.Permissions.validate()
}

// secretPrefix lets people and secret scanners recognize a secret.
const secretPrefix = "muster_"

// Secret is what a client sends to prove that it has a token.
// It prints as [redacted]; convert it to a string to get its value.
type Secret string

// NewSecret returns a secret with at least 128 random bits.
func NewSecret() Secret { return Secret(secretPrefix + rand.Text()) }

// ParseSecret returns the secret in a string, without the white space around it. It accepts
// whatever can be sent in a header, because a proxy in front of the nodes may have tokens of its
// own. The error does not contain the string.
func ParseSecret(text string) (Secret, error) {
	text = strings.TrimSpace(text)
	if text == "" || strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return "", errors.New("malformed token: expected only the secret printed by 'muster token create', without " +
			"spaces or other text")
	}
	return Secret(text), nil
}

// String hides the secret from package fmt.
func (Secret) String() string { return "[redacted]" }

// MarshalText hides the secret from JSON, and so from logs in that format.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// WellFormed reports whether [NewSecret] may have returned the secret.
func (s Secret) WellFormed() bool { return strings.HasPrefix(string(s), secretPrefix) }

// Hash returns the hash of the secret. A secret is random, so it needs neither a salt nor a slow
// hash function.
func (s Secret) Hash() Hash { return sha256.Sum256([]byte(s)) }

// Hash is the SHA-256 of a secret.
type Hash [sha256.Size]byte

// idBytes is how many bytes of the hash are the ID of a token.
const idBytes = 8

// ID returns the ID of the token with this hash: its first 16 hexadecimal digits.
func (h *Hash) ID() string { return hex.EncodeToString(h[:idBytes]) }

// Equal compares two hashes in constant time.
func (h *Hash) Equal(other Hash) bool { return subtle.ConstantTimeCompare(h[:], other[:]) == 1 }

// ValidID reports whether a string has the form of a token's ID.
func ValidID(id string) bool {
	return len(id) == hex.EncodedLen(idBytes) && strings.Trim(id, "0123456789abcdef") == ""
}

// OpenTokenFile reads a file that contains a secret.
func OpenTokenFile(path string) (*Files[Secret], error) {
	return openFiles(func(contents [][]byte) (*Secret, error) {
		if len(contents[0]) == 0 {
			return nil, fmt.Errorf("%s is empty; save the token in it", path)
		}
		secret, err := ParseSecret(string(contents[0]))
		return &secret, inFile(path, err)
	}, path)
}
