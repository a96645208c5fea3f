package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
)

// maxTokenLifetime keeps the time of expiry within the range of its type.
const maxTokenLifetime = 100 * 365 * 24 * time.Hour

// CreateToken creates a token, and returns it with its secret. The cluster stores only the hash of
// the secret. The errors are those of [Node.Write], and [fault.ErrConflict] in an insecure cluster.
func (n *Node) CreateToken(ctx context.Context, caller Caller, r api.CreateTokenRequest) (api.CreatedToken, error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return api.CreatedToken{}, err
	}
	if n.config.Access == nil {
		// An attacker could create a token now, and use it after TLS and tokens are enabled.
		err := fmt.Errorf("%w: tokens require a cluster with TLS enabled; configure tls-dir on every node",
			fault.ErrConflict)
		return api.CreatedToken{}, err
	}

	secret := auth.NewSecret()
	now := time.Now()
	token := &auth.Token{Name: r.Name, Hash: secret.Hash(), Permissions: r.Permissions, CreatedAt: now.UnixNano()}
	switch lifetime := time.Duration(r.ExpiresIn); {
	case lifetime < 0 || lifetime > maxTokenLifetime:
		return api.CreatedToken{}, invalid("expires_in", "must be positive and at most 100 years, not %s", lifetime)
	case lifetime > 0:
		token.ExpiresAt = now.Add(lifetime).UnixNano()
	}

	err := n.changeTokens(ctx, fsm.CreateToken(token))
	n.auditChange(caller, err, "token created", "name", token.Name, "id", token.ID())
	if err != nil {
		return api.CreatedToken{}, err
	}
	return api.CreatedToken{Token: apiToken(token), Secret: string(secret)}, nil
}

// changeTokens commits a command, and waits briefly until this node has applied it.
func (n *Node) changeTokens(ctx context.Context, command fsm.Command) error {
	if err := command.Validate(); err != nil {
		return err
	}
	if err := n.usable(); err != nil {
		return err
	}
	_, err := withWriteTimeout(ctx, func(ctx context.Context) (fsm.Result, error) {
		return n.proposeAndRemember(ctx, command)
	})
	if err == nil {
		n.awaitOwnWrite(ctx, n.acknowledged.Load()) // Authentication does not wait as reads do.
	}
	return err
}

// Tokens lists the tokens by name and age, including expired ones. Without a leader, it reads the
// state of this node. The errors are those of [Node.Read].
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
