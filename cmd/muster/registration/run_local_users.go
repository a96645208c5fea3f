package registration

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/musterhq/muster/internal/sockets"
	"github.com/musterhq/muster/proxy"
)

// sharedProxyAdvice names the proxy that admits every local user.
const sharedProxyAdvice = "to admit all users of this machine, run 'muster proxy --identity' instead of this proxy"

// restrictToOwnUsers keeps other users of the machine from calling with the identity of the service.
func (r *runFlags) restrictToOwnUsers(config *proxy.Config) error {
	// Without a command, root has no way to know which user the application runs as.
	servesUnknownUser := os.Geteuid() == 0 && len(r.command) == 0
	if !r.withProxy || !r.withIdentity || servesUnknownUser {
		return nil
	}
	switch err := sockets.CheckPeerUser(config.Listeners()[0].(*net.TCPListener)); {
	case errors.Is(err, errors.ErrUnsupported):
		return nil
	case err != nil:
		return fmt.Errorf("the proxy can't tell which user connects to it (%w); allow AF_NETLINK, "+
			"as in RestrictAddressFamilies of a systemd unit; or, %s", err, sharedProxyAdvice)
	}
	users := &ownUsers{known: map[int]bool{0: true, os.Geteuid(): true}}
	config.Admit = users.admit
	return nil
}

// ownUsers are root, the user of this process, and the users of its descendants, because an application
// that starts as root often switches to another user.
type ownUsers struct {
	mu    sync.Mutex
	known map[int]bool // by user ID
}

// admit is [proxy.Config.Admit].
func (u *ownUsers) admit(conn *net.TCPConn) error {
	uid, err := sockets.PeerUser(conn)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	// Only a process that runs as root is likely to have such descendants, and the search reads all of /proc.
	if !u.known[uid] && os.Geteuid() == 0 && sockets.RunsAsUser(uid) {
		u.known[uid] = true
	}
	if !u.known[uid] {
		return fmt.Errorf("user %d is neither root nor the user of the application; %s", uid, sharedProxyAdvice)
	}
	return nil
}
