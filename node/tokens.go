package node

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// maxTokenLifetime keeps the time of expiry within the range of its type.
const maxTokenLifetime = 100 * 365 * 24 * time.Hour

// CreateToken creates a token, and returns it with its secret. The cluster stores only the hash of the secret. The
// errors are those of [Node.Write], and [fault.ErrConflict] in an insecure cluster.
func (n *Node) CreateToken(ctx context.Context, caller Caller, r api.CreateTokenRequest) (api.CreatedToken, error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return api.CreatedToken{}, err
	}
	if n.config.Access == nil { // An attacker could create a token now, and use it after TLS and tokens are enabled.
		return api.CreatedToken{}, fmt.Errorf("%w: an insecure cluster uses no tokens; start its nodes with --tls-dir", fault.ErrConflict)
	}
	secret, now := auth.NewSecret(), time.Now()
	token := &auth.Token{Name: r.Name, Hash: secret.Hash(), Permissions: r.Permissions, CreatedAt: now.UnixNano()}
	switch lifetime := time.Duration(r.ExpiresIn); {
	case lifetime < 0 || lifetime > maxTokenLifetime:
		return api.CreatedToken{}, invalid("expires_in", "must be positive and at most 100 years, not %s", lifetime)
	case lifetime > 0:
		token.ExpiresAt = now.Add(lifetime).UnixNano()
	}
	err := n.changeTokens(ctx, fsm.CreateToken(token))
	n.logChange(caller, err, "a token was created", "name", token.Name, "id", token.ID())
	if err != nil {
		return api.CreatedToken{}, err
	}
	return api.CreatedToken{Token: apiToken(token), Secret: string(secret)}, nil
}

// RevokeToken removes the token with an ID, and returns it.
// The errors are those of [Node.Write], and [api.ErrTokenNotFound].
func (n *Node) RevokeToken(ctx context.Context, caller Caller, id string) (api.Token, error) {
	revoke := fsm.RevokeToken(id)
	if err := cmp.Or(n.authorizeOperator(ctx, caller), revoke.Validate()); err != nil {
		return api.Token{}, err
	}
	if err := n.waitForReadIndex(ctx); err != nil {
		return api.Token{}, err
	}
	token := n.machine.Tokens().Get(id)
	if token == nil {
		return api.Token{}, fmt.Errorf("%w: no token has the id %s; it may have been revoked already", api.ErrTokenNotFound, id)
	}
	err := n.changeTokens(ctx, revoke)
	n.logChange(caller, err, "a token was revoked", "name", token.Name, "id", id)
	if err != nil {
		return api.Token{}, err
	}
	return apiToken(token), nil
}

// changeTokens commits a command, and waits briefly until this node has applied it.
func (n *Node) changeTokens(ctx context.Context, command fsm.Command) error {
	if err := cmp.Or(command.Validate(), n.usable()); err != nil {
		return err
	}
	result, err := withWriteTimeout(ctx, func(ctx context.Context) (fsm.Result, error) { return n.log.Propose(ctx, command) })
	if err == nil {
		n.awaitOwnWrite(ctx, result.Index)
	}
	return err
}

// Tokens lists the tokens by name and age, including expired ones. Without a leader, it reads the state of this node.
// The errors are those of [Node.Read].
func (n *Node) Tokens(ctx context.Context, caller Caller) (api.TokenList, error) {
	if err := n.authorize(caller, auth.Operator, ""); err != nil {
		return api.TokenList{}, err
	}
	_ = n.catchUp(ctx)
	if _, err := n.Read(ctx, caller, Consistency{}); err != nil {
		return api.TokenList{}, err
	}
	list := api.TokenList{Tokens: []api.Token{}}
	for token := range n.machine.Tokens().All() {
		list.Tokens = append(list.Tokens, apiToken(token))
	}
	slices.SortStableFunc(list.Tokens, func(a, b api.Token) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.CreatedAt.Compare(b.CreatedAt))
	})
	return list, nil
}

// apiToken returns a copy of a token without its hash.
func apiToken(t *auth.Token) api.Token {
	token := api.Token{ID: t.ID(), Name: t.Name, Permissions: t.Permissions, CreatedAt: time.Unix(0, t.CreatedAt).UTC()}
	token.Permissions.Read = append(auth.Patterns{}, t.Permissions.Read...) // [] instead of null
	token.Permissions.Write = append(auth.Patterns{}, t.Permissions.Write...)
	if t.ExpiresAt != 0 {
		token.ExpiresAt = time.Unix(0, t.ExpiresAt).UTC()
	}
	return token
}

// OnRevoked calls f in a new goroutine when the token of a caller is revoked or expires, unless the returned function
// is called before. A front end uses it to close the connection of a client that does not read. The parameter of f is
// an [api.ErrUnauthorized].
func (n *Node) OnRevoked(c Caller, f func(reason error)) (unregister func() bool) {
	if c.token == nil {
		return func() bool { return true }
	}
	valid := n.revocations.validity(c.token)
	return context.AfterFunc(valid, func() { f(context.Cause(valid)) })
}

// untilRevoked returns a context that also ends when the token of a caller is revoked or expires, with the reason as
// its cause.
func (n *Node) untilRevoked(ctx context.Context, c Caller) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := n.OnRevoked(c, cancel)
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}

// revocations has a context for each token that has made a long call, and ends it at the revocation.
// It is an [fsm.Observer].
type revocations struct {
	machine *fsm.Machine

	mu      sync.Mutex
	checked codec.Hash // of the tokens when the contexts were last compared with them
	valid   map[string]tokenValidity
}

type tokenValidity struct {
	ctx context.Context
	end func()
}

// validity returns a context that ends when a token is revoked or expires.
func (r *revocations) validity(token *auth.Token) context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := token.ID()
	if known, ok := r.valid[id]; ok {
		return known.ctx
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	if r.machine.Tokens().Get(id) == nil {
		cancel(errUnknownToken)
		return ctx
	}
	stopTimer := func() bool { return false }
	if token.ExpiresAt != 0 {
		stopTimer = time.AfterFunc(time.Until(time.Unix(0, token.ExpiresAt)), func() { cancel(errExpired(token)) }).Stop
	}
	r.valid[id] = tokenValidity{ctx, func() {
		stopTimer()
		cancel(errUnknownToken)
	}}
	return ctx
}

func (r *revocations) Applied(iter.Seq[operation.Change]) { r.check() }
func (r *revocations) Replaced(*catalog.State)            { r.check() }

func (r *revocations) check() {
	r.mu.Lock()
	defer r.mu.Unlock()
	tokens := r.machine.Tokens()
	if tokens.Hash() == r.checked {
		return
	}
	r.checked = tokens.Hash()
	for id, validity := range r.valid {
		if tokens.Get(id) == nil {
			validity.end()
			delete(r.valid, id)
		}
	}
}
