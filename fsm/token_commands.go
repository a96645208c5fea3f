package fsm

import (
	"fmt"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
)

const (
	kindCreateToken = 'T'
	kindRevokeToken = 'V'
)

// Tokens returns the tokens in the newest state.
// They change before readers see the entry in the catalog.
func (m *Machine) Tokens() store.Tokens { return store.Get[store.Tokens](m.current.Load()) }

// CreateToken returns the command that adds a token.
// It fails with [fault.ErrConflict] if there are too many.
func CreateToken(token *auth.Token) Command { return createToken{token} }

type createToken struct{ token *auth.Token }

func (c createToken) Keys() []string  { return nil }
func (createToken) MinVersion() int   { return 1 }
func (createToken) Idempotent() bool  { return true }
func (c createToken) Validate() error { return c.token.Validate() }
func (c createToken) Encode() []byte {
	return encodeCommand(kindCreateToken, store.EncodeToken(c.token))
}

func decodeCreateToken(b []byte) (Command, error) {
	token, err := store.DecodeToken(b)
	return createToken{token}, err
}

func (c createToken) apply(t *txn) (Result, error) {
	if err := c.Validate(); err != nil { // A snapshot with an invalid token could not be loaded.
		return Result{}, err
	}

	tokens := t.state.Tokens().Add(c.token)
	if tokens.Len() > store.MaxTokens {
		// Expired tokens are removed only at the limit, because a leader whose clock is ahead would
		// remove valid ones.
		now := t.entry.time()
		tokens = tokens.Remove(func(token *auth.Token) bool { return token != c.token && token.Expired(now) })
	}
	if tokens.Len() > store.MaxTokens {
		return Result{}, fmt.Errorf("%w: cluster has reached the limit of %d tokens; revoke unused tokens first",
			fault.ErrConflict, store.MaxTokens)
	}
	store.Set(&t.state, tokens)
	return Result{}, nil
}

// RevokeToken returns the command that removes the token with an ID, if it exists.
func RevokeToken(id string) Command { return revokeToken(id) }

type revokeToken string

func (revokeToken) Keys() []string   { return nil }
func (revokeToken) MinVersion() int  { return 1 }
func (revokeToken) Idempotent() bool { return true }
func (r revokeToken) Encode() []byte { return encodeCommand(kindRevokeToken, []byte(r)) }

func decodeRevokeToken(b []byte) (Command, error) { return revokeToken(b), nil }

// Validate does not repeat the ID in its error: the user may have given the secret instead.
func (r revokeToken) Validate() error {
	if !auth.ValidID(string(r)) {
		const reason = "must be 16 hexadecimal digits, as shown by 'muster token list'"
		return &registry.InvalidError{Field: "id", Reason: reason}
	}
	return nil
}

func (r revokeToken) apply(t *txn) (Result, error) {
	revoked := t.state.Tokens().Get(string(r))
	store.Set(&t.state, t.state.Tokens().Remove(func(token *auth.Token) bool { return token == revoked }))
	return Result{}, nil
}
