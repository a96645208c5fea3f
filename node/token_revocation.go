package node

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// RevokeToken removes the token with an ID, and returns it.
// The errors are those of [Node.Write], and [api.ErrTokenNotFound].
func (n *Node) RevokeToken(ctx context.Context, caller Caller, id string) (api.Token, error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return api.Token{}, err
	}
	revoke := fsm.RevokeToken(id)
	if err := revoke.Validate(); err != nil {
		return api.Token{}, err
	}
	if err := n.waitForReadIndex(ctx); err != nil {
		return api.Token{}, err
	}
	token := n.machine.Tokens().Get(id)
	if token == nil {
		return api.Token{}, fmt.Errorf("%w: unknown ID %s; the token may already have been revoked",
			api.ErrTokenNotFound, id)
	}
	err := n.changeTokens(ctx, revoke)
	n.auditChange(caller, err, "token revoked", "name", token.Name, "id", id)
	if err != nil {
		return api.Token{}, err
	}
	return apiToken(token), nil
}

// OnRevoked calls f in a new goroutine when the token of a caller is revoked or expires, unless the
// returned function is called before. A front end uses it to close the connection of a client that
// does not read. The parameter of f is an [api.ErrUnauthorized].
func (n *Node) OnRevoked(c Caller, f func(reason error)) (unregister func() bool) {
	if c.token == nil {
		return func() bool { return true }
	}
	valid := n.revocations.validity(c.token)
	return context.AfterFunc(valid, func() { f(context.Cause(valid)) })
}

// untilRevoked returns a context that also ends when the token of a caller is revoked or expires,
// with the reason as its cause.
func (n *Node) untilRevoked(ctx context.Context, c Caller) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := n.OnRevoked(c, cancel)
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}

// revocations has a context for each token that has made a long call, and ends that context when
// the token is revoked. It is an [fsm.Observer].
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
		lifetime := time.Until(time.Unix(0, token.ExpiresAt))
		stopTimer = time.AfterFunc(lifetime, func() { cancel(errExpired(token)) }).Stop
	}
	end := func() {
		stopTimer()
		cancel(errUnknownToken)
	}
	r.valid[id] = tokenValidity{ctx: ctx, end: end}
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

// maxTokenAge is how old the state of a node may be when it lets a token change something.
const maxTokenAge = time.Second

// confirmToken must precede each change. If the state of this node is old, it catches up and checks
// the token again. Otherwise a node that was down or cut off would pass the writes of a revoked
// token on to the leader.
func (n *Node) confirmToken(ctx context.Context, c Caller) error {
	if c.token == nil {
		return nil
	}
	if age, known := n.log.Age(); known && age <= maxTokenAge {
		return nil
	}
	if err := n.waitForReadIndex(ctx); err != nil {
		return err
	}
	return n.refuse(c, n.checkCredentials(c))
}
