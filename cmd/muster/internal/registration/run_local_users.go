package registration

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/proctree"
	"github.com/musterhq/muster/internal/sockets"
	"github.com/musterhq/muster/proxy"
)

// sharedProxyAdvice names the proxy that admits every local user.
const sharedProxyAdvice = "use a standalone 'muster proxy --identity', which accepts connections from all local users"

// restrictToOwnUsers prevents other users of the machine from making calls with the service's
// identity through the proxy.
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
		return fmt.Errorf("the proxy cannot determine which local user opened a connection: %w; allow AF_NETLINK "+
			"(for example, in the systemd unit's RestrictAddressFamilies), or %s", err, sharedProxyAdvice)
	}
	users := &ownUsers{known: map[int]bool{0: true, os.Geteuid(): true}, searchedAt: map[int]time.Time{}}
	config.Admit = users.admit
	return nil
}

// searchInterval is the minimum time between two searches for the same user, so that refused
// connections can't keep the proxy busy.
const searchInterval = time.Second

// ownUsers are root and the user of this process. If that is root, they also include the users of
// its descendants, because an application that starts as root often switches to another user.
type ownUsers struct {
	mu         sync.Mutex
	known      map[int]bool      // by user ID
	searchedAt map[int]time.Time // when the descendants were last searched for a user
}

// admit is [proxy.Config.Admit].
func (u *ownUsers) admit(conn *net.TCPConn) error {
	uid, err := sockets.PeerUser(conn)
	if err != nil {
		return fmt.Errorf("%w; %s", err, sharedProxyAdvice)
	}
	if !u.contains(uid) {
		return fmt.Errorf("user %d is neither root nor the application's user; to allow this user, %s",
			uid, sharedProxyAdvice)
	}
	return nil
}

// contains reports whether uid is one of the users. A user that was found once stays known.
func (u *ownUsers) contains(uid int) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	maySearch := os.Geteuid() == 0 && time.Since(u.searchedAt[uid]) >= searchInterval
	if !u.known[uid] && maySearch {
		u.known[uid] = hasDescendantWithUser(uid)
		u.searchedAt[uid] = time.Now()
	}
	return u.known[uid]
}

func hasDescendantWithUser(uid int) bool {
	const effective = 1 // in [procfs.ProcStatus.UIDs]
	for _, p := range proctree.Of(os.Getpid()) {
		if status, err := p.NewStatus(); err == nil && status.UIDs[effective] == uint64(uid) {
			return true
		}
	}
	return false
}
