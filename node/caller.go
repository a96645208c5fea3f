package node

import (
	"context"
	"strings"
	"unicode"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/registry"
)

// Caller is the sender of a request.
type Caller struct {
	Address   string // the source IP address
	UserAgent string // as the caller has sent it
}

// Me tells a caller what it may do. There is no access control, so every caller may do everything.
func (n *Node) Me(context.Context, Caller) api.Me {
	all := []string{"*"}
	return api.Me{Name: "anonymous", Rights: api.Rights{Read: all, Write: all, Operator: true}}
}

// maxUserAgent is how many bytes of a user agent are kept. Every write in the log has them.
const maxUserAgent = 100

// client returns the caller as the history stores it.
func (c Caller) client() codec.Client {
	agent := strings.ToValidUTF8(c.UserAgent[:min(len(c.UserAgent), maxUserAgent)], "")
	return codec.Client{Address: c.Address, UserAgent: strings.Map(graphicOnly, agent)}
}

func graphicOnly(c rune) rune {
	if unicode.IsGraphic(c) {
		return c
	}
	return -1 // strings.Map removes it.
}

// program returns the name of the program in the user agent, such as "curl" for "curl/8.5.0".
func (c Caller) program() string {
	name, _, _ := strings.Cut(c.UserAgent, " ")
	name, _, _ = strings.Cut(name, "/")
	if !registry.ValidName(name) {
		return "unknown"
	}
	return name
}
