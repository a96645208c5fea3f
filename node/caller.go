package node

import (
	"cmp"
	"crypto/x509"
	"strings"
	"time"
	"unicode"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// Caller is the sender of a request. It is anonymous until [Node.Authenticate] has found its token
// or certificate.
type Caller struct {
	Address   string // the source IP address
	UserAgent string // as the caller has sent it
	Call      string // the front end's name for the request, for logs

	// Pause is how long the connection was idle before this request. A heartbeat waits for others
	// only after a long pause. It is 0 if the request must not wait.
	Pause time.Duration

	Span trace.Span // of the request; nil unless [Node.StartSpan] has started one

	token   *auth.Token
	tokenID string // is set even if the token was not found

	operator string              // the name in the certificate
	chain    []*x509.Certificate // of an operator

	ignorePublic bool // see [Caller.withoutPublic]

	memory        *quota.Reservation // nil until [Node.Admit]
	requestMemory int                // bytes of the decoded headers and body
	heartbeats    bool               // the request counts against the limits for heartbeats
}

func (c Caller) isAnonymous() bool { return c.token == nil && c.chain == nil }

// owner returns to whom the caller's idempotency keys and watches belong, or "" if it is anonymous.
// It stays the same when a client gets a new token with the same name. It is stored with the keys,
// so its format must not change.
func (c Caller) owner() string {
	switch {
	case c.token != nil:
		return "token:" + c.token.Name
	case c.chain != nil:
		return "operator:" + c.operator
	default:
		return ""
	}
}

// identity names the caller's token or certificate for people, or is "" if the caller has sent none.
func (c Caller) identity() string {
	// With the ID, the log of a refusal tells which revoked token is still in use.
	switch {
	case c.token != nil:
		return "token " + c.token.Name + " (" + c.tokenID + ")"
	case c.tokenID != "":
		return "unknown token (" + c.tokenID + ")"
	case c.chain != nil:
		return "operator " + c.operator
	default:
		return ""
	}
}

// describe returns all that is known about the caller, for people.
func (c Caller) describe() string {
	return strings.TrimSpace(c.identity() + " " + printable(c.UserAgent) + " " + c.Address)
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
	client := codec.Client{Address: c.Address, UserAgent: printable(c.UserAgent), Name: c.operator}
	if c.token != nil {
		client.Name = c.token.Name
		client.TokenID = c.tokenID
	}
	return client
}

// maxText is how many bytes of a user agent or of an operator's name are kept. It is small, because
// every write in the log contains both strings.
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

// application returns the name of the application in the user agent, such as "curl" for
// "curl/8.5.0".
func (c Caller) application() string {
	name, _, _ := strings.Cut(c.UserAgent, " ")
	name, _, _ = strings.Cut(name, "/")
	if !registry.ValidName(name) {
		return "unknown"
	}
	return name
}
