package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/health/probe"
)

// resolveTimeout leaves time for a second name server, which a resolver usually asks after 5 s.
const resolveTimeout = 8 * time.Second

// ResolveCheckName returns the first of the addresses that the host name in a check resolves to, or
// "". It returns an error if the caller may not register checks: such a caller must not make this
// node send queries to name servers.
func (n *Node) ResolveCheckName(ctx context.Context, c Caller, name string, addresses ...string) (string, error) {
	if err := n.authorize(c, auth.Checks, ""); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for _, address := range addresses {
		if probe.SameMachine(ctx, nil, name, address) {
			return address, nil
		}
		// On Debian, the name of a machine resolves to 127.0.1.1 on the machine itself.
		if address == "127.0.0.1" && probe.SameMachine(ctx, nil, name, "127.0.1.1") {
			return address, nil
		}
	}
	return "", nil
}
