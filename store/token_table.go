package store

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// MaxTokens limits the number of tokens. Each change copies their list.
const MaxTokens = 10_000

// Tokens holds the tokens that were not revoked.
// A value is immutable: its methods return a changed copy.
type Tokens struct {
	sorted []storedToken // by ID
	hash   codec.Hash
}

type storedToken struct {
	id    string
	token *auth.Token
}

// Tokens returns the tokens of the cluster.
func (s State) Tokens() Tokens { return Get[Tokens](&s) }

// Len returns the number of tokens.
func (t Tokens) Len() int { return len(t.sorted) }

// All yields the tokens, sorted by ID. Do not change them.
func (t Tokens) All() iter.Seq[*auth.Token] {
	return func(yield func(*auth.Token) bool) {
		for _, stored := range t.sorted {
			if !yield(stored.token) {
				return
			}
		}
	}
}

// Get returns the token with an ID, or nil. Do not change it.
func (t Tokens) Get(id string) *auth.Token {
	if n, found := t.search(id); found {
		return t.sorted[n].token
	}
	return nil
}

func (t Tokens) search(id string) (position int, found bool) {
	return slices.BinarySearchFunc(t.sorted, id, func(stored storedToken, id string) int {
		return strings.Compare(stored.id, id)
	})
}

// Add adds a token, unless there is one with its ID.
func (t Tokens) Add(token *auth.Token) Tokens {
	if n, found := t.search(token.ID()); !found {
		t.sorted = slices.Insert(slices.Clip(t.sorted), n, storedToken{id: token.ID(), token: token})
		t.hash.AddAll(tokenHash(token))
	}
	return t
}

// Remove removes the tokens for which a function returns true.
func (t Tokens) Remove(selected func(*auth.Token) bool) Tokens {
	var kept []storedToken
	for _, stored := range t.sorted {
		if selected(stored.token) {
			t.hash.RemoveAll(tokenHash(stored.token))
		} else {
			kept = append(kept, stored)
		}
	}
	t.sorted = kept
	return t
}

// Hash returns this table's part of the state's hash. It is zero if there are no tokens.
func (t Tokens) Hash() codec.Hash { return t.hash }

// Segments implements [table.Content].
func (t Tokens) Segments() iter.Seq[table.Segment] {
	records := func(yield func(key, value []byte) bool) {
		for _, stored := range t.sorted {
			if !yield([]byte(stored.id), EncodeToken(stored.token)) {
				return
			}
		}
	}
	return slices.Values([]table.Segment{{Version: t.hash, Records: records}})
}

// Load implements [Loadable].
func (t Tokens) Load(key, value []byte) (Tokens, error) {
	token, err := DecodeToken(value)
	if err != nil {
		return t, err
	}
	if err := token.Validate(); err != nil {
		return t, err
	}
	if token.ID() != string(key) {
		return t, fmt.Errorf("%w: token %q is stored under the wrong key", codec.ErrCorrupt, key)
	}
	if t.Len() == MaxTokens {
		return t, fmt.Errorf("%w: too many tokens (limit: %d)", codec.ErrCorrupt, MaxTokens)
	}

	// Add would copy the list for each record. Appending keeps the order, because the records are
	// sorted.
	t.sorted = append(t.sorted, storedToken{id: token.ID(), token: token})
	t.hash.AddAll(tokenHash(token))
	return t, nil
}

func tokenHash(token *auth.Token) (h codec.Hash) {
	h.AddBytes([]byte("#token\x00"), EncodeToken(token))
	return h
}

// EncodeToken returns a token as the table and the log store it.
func EncodeToken(token *auth.Token) []byte { return codec.Append(nil, tokenFields(token)) }

// DecodeToken decodes what [EncodeToken] has encoded. It does not validate the token.
func DecodeToken(b []byte) (*auth.Token, error) {
	token := new(auth.Token)
	return token, codec.Decode(b, tokenFields(token))
}

func tokenFields(t *auth.Token) func(*codec.Coder) {
	return func(c *codec.Coder) {
		codec.String(c, 1, "name", &t.Name)
		codec.Array(c, 2, "hash", t.Hash[:])
		codec.Number(c, 3, "created_at", &t.CreatedAt)
		codec.Number(c, 4, "expires_at", &t.ExpiresAt)
		codec.Strings(c, 5, "read", (*[]string)(&t.Permissions.Read))
		codec.Strings(c, 6, "write", (*[]string)(&t.Permissions.Write))
		codec.Bool(c, 7, "checks", &t.Permissions.Checks)
		codec.Bool(c, 8, "metrics", &t.Permissions.Metrics)
		codec.Bool(c, 9, "operator", &t.Permissions.Operator)
		codec.Strings(c, 10, "identity", (*[]string)(&t.Permissions.Identity))
		codec.Bool(c, 11, "backup", &t.Permissions.Backup)
	}
}
