package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
)

// Credentials are what a caller has sent to prove who it is.
// If it has sent both, only the token counts.
type Credentials struct {
	Token auth.Secret
	Chain []*x509.Certificate // of a client certificate, whose key TLS has checked
}

// Authenticate returns the caller with the identity that its credentials prove. A front end calls
// it before it decodes a request. readOnly says whether the request only reads, because anonymous
// callers may do nothing else. An insecure cluster ignores credentials.
//
// The error is [api.ErrUnauthorized], or one of package fault if this node can't tell now whether a
// token exists.
func (n *Node) Authenticate(ctx context.Context, c Caller, sent Credentials, readOnly bool) (_ Caller, err error) {
	if n.config.Access == nil {
		return c, nil
	}
	switch {
	case sent.Token != "" && !sent.Token.WellFormed():
		err = errUnknownToken
	case sent.Token != "":
		hash := sent.Token.Hash()
		c.tokenID = hash.ID()
		c.token, err = n.findToken(ctx, c.tokenID, hash)
		if err == nil {
			err = n.checkCredentials(c)
		}
	case len(sent.Chain) > 0:
		identity, err := n.config.Access.Identify(sent.Chain, auth.RoleOperator)
		if err != nil {
			err = fmt.Errorf("%w: %w; use a token or an operator certificate", api.ErrUnauthorized, err)
			return c, n.refuse(c, err)
		}
		c.operator = printable(identity.Name)
		c.chain = sent.Chain
	case !readOnly || len(n.config.Access.Public) == 0:
		err = errNoCredentials
	}
	return c, n.refuse(c, err)
}

var (
	errNoCredentials = fmt.Errorf(
		"%w: this cluster requires a token; send it in the Authorization: Bearer header",
		api.ErrUnauthorized)
	errUnknownToken = fmt.Errorf(
		"%w: token is invalid or has been revoked; ask an operator for a new one",
		api.ErrUnauthorized)
)

// findToken returns the token with an ID and a hash.
// Before it refuses a token, it catches up with the leader, because the token may have just been
// created.
func (n *Node) findToken(ctx context.Context, id string, hash auth.Hash) (*auth.Token, error) {
	find := func() *auth.Token {
		if token := n.machine.Tokens().Get(id); token != nil && token.Hash.Equal(hash) {
			return token
		}
		return nil
	}
	if token := find(); token != nil {
		return token, nil
	}
	err := n.catchUp(ctx)
	if token := find(); token != nil {
		return token, nil
	}

	_, caughtUpOnce := n.log.Age()
	switch {
	case err == nil:
		return nil, errUnknownToken
	case !caughtUpOnce:
		return nil, n.notCaughtUp()
	case errors.Is(n.log.FollowError(), fault.ErrNoLeader):
		return nil, fmt.Errorf("%w; this node is not connected to a leader, "+
			"so it might not know about recently created tokens", errUnknownToken)
	default:
		return nil, fmt.Errorf("this node does not recognize the token and could not "+
			"catch up with the leader to check for new tokens: %w", err)
	}
}

const (
	// catchUpInterval is the time between two rounds of [Node.catchUp].
	catchUpInterval = 50 * time.Millisecond

	// catchUpTimeout limits a round, so that a client can still ask another node.
	catchUpTimeout = time.Second
)

// catchUp waits until this node has applied every write that was acknowledged before the call. All
// calls that begin within one interval share one round, which asks the leader at the end of that
// interval. So a flood of wrong tokens neither loads the leader, nor delays a new token.
func (n *Node) catchUp(ctx context.Context) error {
	if err := n.log.FollowError(); err != nil {
		return err
	}
	start := time.Now().Truncate(catchUpInterval).Add(catchUpInterval)
	round := n.catchUps.DoChan(start.String(), func() (any, error) {
		time.Sleep(min(time.Until(start), catchUpInterval))
		ctx, cancel := context.WithTimeout(n.shutdown, catchUpTimeout)
		defer cancel()
		return nil, n.waitForReadIndex(ctx)
	})
	select {
	case result := <-round:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkCredentials returns an [api.ErrUnauthorized] if the token or the certificate of a caller is
// no longer valid. Call it after reading the state: then the caller gets nothing that was written
// after the revocation of its token.
func (n *Node) checkCredentials(c Caller) error {
	switch {
	case c.token != nil && n.machine.Tokens().Get(c.tokenID) == nil:
		return errUnknownToken
	case c.token != nil && c.token.Expired(time.Now()):
		return errExpired(c.token)
	case c.chain != nil:
		if _, err := n.config.Access.Identify(c.chain, auth.RoleOperator); err != nil {
			return fmt.Errorf("%w: %w", api.ErrUnauthorized, err)
		}
	}
	return nil
}

func errExpired(token *auth.Token) error {
	return fmt.Errorf("%w: token expired at %s; ask an operator for a new one",
		api.ErrUnauthorized, time.Unix(0, token.ExpiresAt).UTC().Format(time.RFC3339))
}
