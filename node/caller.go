package node

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// Caller is the sender of a request. It is anonymous until [Node.Authenticate] has found its token or certificate.
type Caller struct {
	Address   string // the source IP address
	UserAgent string // as the caller has sent it
	Call      string // the front end's name for the request, for logs

	Span trace.Span // of the request; nil unless [Node.StartSpan] has started one

	token   *auth.Token
	tokenID string // also of a token that was not found

	operator string              // the name in the certificate
	chain    []*x509.Certificate // of an operator

	ignorePublic bool // see [Caller.withoutPublic]

	memory        *quota.Reservation // nil until [Node.Admit]
	requestMemory int                // bytes of the decoded headers and body
	heartbeats    bool
}

// Credentials are what a caller has sent to prove who it is. If it has sent both, only the token counts.
type Credentials struct {
	Token auth.Secret
	Chain []*x509.Certificate // of a client certificate, whose key TLS has checked
}

// Authenticate returns the caller with the identity that its credentials prove. A front end calls it before it decodes
// a request. It passes whether the request only reads, because anonymous callers may do nothing else. An insecure
// cluster ignores credentials.
//
// The error is [api.ErrUnauthorized], or one of package fault if this node can't tell now whether a token exists.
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
		if c.token, err = n.findToken(ctx, c.tokenID, hash); err == nil {
			err = n.checkCredentials(c)
		}
	case len(sent.Chain) > 0:
		identity, err := n.config.Access.Identify(sent.Chain, auth.RoleOperator)
		if err != nil {
			return c, n.refuse(c, fmt.Errorf("%w: %w; send a token or the certificate of an operator", api.ErrUnauthorized, err))
		}
		c.operator, c.chain = printable(identity.Name), sent.Chain
	case !readOnly || len(n.config.Access.Public) == 0:
		err = errNoCredentials
	}
	return c, n.refuse(c, err)
}

var (
	errNoCredentials = fmt.Errorf("%w: this cluster is secure: send a token in the header Authorization: Bearer, or with --token-file",
		api.ErrUnauthorized)
	errUnknownToken = fmt.Errorf("%w: the token is wrong, or it was revoked; ask an operator for a new one", api.ErrUnauthorized)
)

// findToken returns the token with an ID and a hash.
// Before it refuses, it catches up: the token may have just been created.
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
	switch _, caughtUpOnce := n.log.Age(); {
	case err == nil:
		return nil, errUnknownToken
	case !caughtUpOnce:
		return nil, n.notCaughtUp()
	case errors.Is(n.log.FollowError(), fault.ErrNoLeader):
		return nil, fmt.Errorf("%w; this node has no leader, so it may also lack a token that is new", errUnknownToken)
	default:
		return nil, fmt.Errorf("this node does not know the token, and can't catch up: %w", err)
	}
}

const (
	// catchUpInterval is the time between two rounds of [Node.catchUp].
	catchUpInterval = 50 * time.Millisecond

	// catchUpTimeout limits a round, so that a client can still ask another node.
	catchUpTimeout = time.Second
)

// catchUp waits until this node has applied every write that was acknowledged before. All callers of one interval share
// the round at its end. So a flood of wrong tokens neither loads the leader, nor delays a new token.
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

// checkCredentials returns an [api.ErrUnauthorized] if the token or the certificate of a caller is no longer valid. To
// send nothing that was written after a revocation, call it after the state was read.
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
	return fmt.Errorf("%w: the token has expired at %s; ask an operator for a new one",
		api.ErrUnauthorized, time.Unix(0, token.ExpiresAt).UTC().Format(time.RFC3339))
}

func (c Caller) isAnonymous() bool { return c.token == nil && c.chain == nil }

// owner returns to whom the caller's idempotency keys and watches belong, or "" if it is anonymous. It stays the same
// when a client gets a new token with the same name.
func (c Caller) owner() string {
	switch {
	case c.token != nil:
		return "token " + c.token.Name
	case c.chain != nil:
		return "operator " + c.operator
	default:
		return ""
	}
}

// identity names the caller's token or certificate, or is "" if the caller has sent none.
func (c Caller) identity() string {
	if c.tokenID != "" { // The log of a refusal then tells which revoked token is still in use.
		return cmp.Or(c.owner(), "unknown token") + " (" + c.tokenID + ")"
	}
	return c.owner()
}

// name returns the name in the caller's token or certificate.
func (c Caller) name() string {
	if c.token != nil {
		return c.token.Name
	}
	return cmp.Or(c.operator, "anonymous")
}

// client returns the caller as the history stores it.
func (c Caller) client() codec.Client {
	return codec.Client{Address: c.Address, UserAgent: printable(c.UserAgent), Identity: c.identity()}
}

// maxText is how many bytes of a user agent or of an operator's name are kept. Every write in the log has them.
const maxText = 100

// printable returns the start of a string from outside, without characters that can't be shown.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsGraphic(c) {
			return c
		}
		return -1 // strings.Map removes it.
	}, strings.ToValidUTF8(text[:min(len(text), maxText)], ""))
}

// application returns the name of the application in the user agent, such as "curl" for "curl/8.5.0".
func (c Caller) application() string {
	name, _, _ := strings.Cut(c.UserAgent, " ")
	name, _, _ = strings.Cut(name, "/")
	if !registry.ValidName(name) {
		return "unknown"
	}
	return name
}
