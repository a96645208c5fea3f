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

// Tokens returns the tokens in the newest state. They change before readers see the entry in the catalog.
func (m *Machine) Tokens() store.Tokens { return store.Get[store.Tokens](m.current.Load()) }

// CreateToken returns the command that adds a token. It fails with [fault.ErrConflict] if there are too many.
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
	if err := c.Validate(); err != nil { // A snapshot could not hold the token.
		return Result{}, err
	}
	tokens := t.state.Tokens().Add(c.token)
	if tokens.Len() > store.MaxTokens {
		// Expired tokens stay until now, because a leader whose clock is ahead would remove valid ones.
		tokens = tokens.Remove(func(token *auth.Token) bool { return token != c.token && token.Expired(t.entry.time()) })
	}
	if tokens.Len() > store.MaxTokens {
		return Result{}, fmt.Errorf("%w: the cluster has %d tokens, which is the limit; revoke some", fault.ErrConflict, store.MaxTokens)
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

//nolint:unparam // All decoders have this signature.
func decodeRevokeToken(b []byte) (Command, error) { return revokeToken(b), nil }

// Validate does not repeat the ID in its error: the user may have given the secret instead.
func (r revokeToken) Validate() error {
	if !auth.ValidID(string(r)) {
		return &registry.InvalidError{Field: "id", Reason: "must be the 16 hexadecimal digits that 'muster token list' shows"}
	}
	return nil
}

func (r revokeToken) apply(t *txn) (Result, error) {
	revoked := t.state.Tokens().Get(string(r))
	store.Set(&t.state, t.state.Tokens().Remove(func(token *auth.Token) bool { return token == revoked }))
	return Result{}, nil
}

// TokenChoice is what an operator wants a restore to do with tokens. The numbers are stored in the log.
type TokenChoice uint64

// The choices.
const (
	NoTokenChoice TokenChoice = iota // like KeepTokens, but an error if the cluster has no tokens and the snapshot has some
	KeepTokens                       // those of the cluster
	RestoreTokens                    // those of the snapshot; an error if the cluster has some

	numTokenChoices
)

// choose returns the tokens after a restore. A snapshot may have tokens that were revoked since, so they never return
// unasked.
func (c TokenChoice) choose(present, saved store.Tokens) (store.Tokens, error) {
	switch {
	case c == NoTokenChoice && present.Len() == 0 && saved.Len() > 0:
		return present, fmt.Errorf("%w: this cluster has no tokens, and the snapshot has %d, which may have been revoked since; "+
			"choose with --tokens or the parameter tokens: 'restore' takes them, 'keep' stays without; nothing was changed",
			fault.ErrConflict, saved.Len())
	case c == RestoreTokens && present.Len() > 0:
		return present, fmt.Errorf("%w: a restore never replaces the %d tokens that this cluster has; revoke them first, or keep them; "+
			"nothing was changed", fault.ErrConflict, present.Len())
	case c == RestoreTokens:
		return saved, nil
	default:
		return present, nil
	}
}
