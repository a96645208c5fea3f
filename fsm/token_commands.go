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
	if err := c.Validate(); err != nil { // A snapshot with an invalid token could not be loaded.
		return Result{}, err
	}

	tokens := t.state.Tokens().Add(c.token)
	if tokens.Len() > store.MaxTokens {
		// Expired tokens are removed only at the limit, because a leader whose clock is ahead would remove valid ones.
		now := t.entry.time()
		tokens = tokens.Remove(func(token *auth.Token) bool { return token != c.token && token.Expired(now) })
	}
	if tokens.Len() > store.MaxTokens {
		return Result{}, fmt.Errorf("%w: the cluster has %d tokens, which is the limit; revoke some",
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

//nolint:unparam // All decoders have this signature.
func decodeRevokeToken(b []byte) (Command, error) { return revokeToken(b), nil }

// Validate does not repeat the ID in its error: the user may have given the secret instead.
func (r revokeToken) Validate() error {
	if !auth.ValidID(string(r)) {
		const reason = "must be the 16 hexadecimal digits that 'muster token list' shows"
		return &registry.InvalidError{Field: "id", Reason: reason}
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
	// NoTokenChoice is like KeepTokens, but the restore fails if the cluster has no tokens and the snapshot has some.
	NoTokenChoice TokenChoice = iota

	// KeepTokens keeps the tokens of the cluster.
	KeepTokens

	// RestoreTokens takes the tokens of the snapshot. The restore fails if the cluster has tokens.
	RestoreTokens

	numTokenChoices
)

// choose returns the tokens after a restore. A snapshot may have tokens that were revoked since, so its tokens are
// restored only if the operator asks for it.
func (c TokenChoice) choose(present, saved store.Tokens) (store.Tokens, error) {
	onlySnapshotHasTokens := present.Len() == 0 && saved.Len() > 0
	switch {
	case c == NoTokenChoice && onlySnapshotHasTokens:
		const format = "%w: this cluster has no tokens, and the snapshot has %d, which may have been revoked since; " +
			"choose with --tokens or the parameter tokens: 'restore' takes them, 'keep' stays without; " +
			"nothing was changed"
		return present, fmt.Errorf(format, fault.ErrConflict, saved.Len())
	case c == RestoreTokens && present.Len() > 0:
		const format = "%w: a restore never replaces the %d tokens that this cluster has; " +
			"revoke them first, or keep them; nothing was changed"
		return present, fmt.Errorf(format, fault.ErrConflict, present.Len())
	case c == RestoreTokens:
		return saved, nil
	default:
		return present, nil
	}
}
