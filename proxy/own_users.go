package proxy

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/client/sockets"
	"github.com/musterhq/muster/internal/proctree"
)

// sharedProxyAdvice names the proxy that admits every local user.
const sharedProxyAdvice = "run a standalone 'muster proxy' with the identity, which accepts all local users"

// AdmitOnlyOwnUsers sets [Config.Admit], so that other users of the machine can't make calls with
// the service's identity. hasChild says whether the application is a descendant of this process.
// The config must have a listener.
//
// It changes nothing on a platform that does not reveal the user of a connection, and for root
// without a child, which has no way to know which user the application runs as.
func (c *Config) AdmitOnlyOwnUsers(hasChild bool) error {
	if os.Geteuid() == 0 && !hasChild {
		return nil
	}
	switch err := sockets.CheckPeerUser(c.Listeners()[0].(*net.TCPListener)); {
	case errors.Is(err, errors.ErrUnsupported):
		return nil
	case err != nil:
		return fmt.Errorf("the proxy cannot determine which local user opened a connection: %w; allow AF_NETLINK "+
			"(for example, in the systemd unit's RestrictAddressFamilies), or %s", err, sharedProxyAdvice)
	}
	users := newOwnUsers(os.Geteuid(), hasDescendantWithUser)
	for l := range c.TCP { // A caller at an HTTP port waits for the response.
		// Where this fails, only a caller that closes before it is accepted is refused, and logged.
		if sockets.HoldCloses(l) == nil {
			users.holdsCloses = true
		}
	}
	c.Admit = users.admit
	return nil
}

// searchInterval is the minimum time between two searches for the same user, so that refused
// connections can't keep the proxy busy.
const searchInterval = time.Second

// ownUsers are root and the user of this process. If that is root, they also include the users of
// its descendants, because an application that starts as root often switches to another user.
type ownUsers struct {
	self          int // the user ID of this process
	hasDescendant func(uid int) bool
	holdsCloses   bool // whether [sockets.HoldCloses] applies to any listener

	mu         sync.Mutex
	known      map[int]bool      // by user ID
	searchedAt map[int]time.Time // when the descendants were last searched for a user
}

func newOwnUsers(self int, hasDescendant func(uid int) bool) *ownUsers {
	return &ownUsers{
		self:          self,
		hasDescendant: hasDescendant,
		known:         map[int]bool{0: true, self: true},
		searchedAt:    map[int]time.Time{},
	}
}

// admit is [Config.Admit].
func (u *ownUsers) admit(conn *net.TCPConn) error {
	uid, err := sockets.PeerUser(conn)
	if err != nil {
		return fmt.Errorf("%w; %s", err, sharedProxyAdvice)
	}
	if !u.contains(uid) {
		return fmt.Errorf("user %d is neither root nor the application's user; to allow this user, %s",
			uid, sharedProxyAdvice)
	}
	if u.holdsCloses {
		return sockets.ReleaseClose(conn)
	}
	return nil
}

// contains reports whether uid is one of the users. A user that was found once stays known.
func (u *ownUsers) contains(uid int) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	maySearch := u.self == 0 && time.Since(u.searchedAt[uid]) >= searchInterval
	if !u.known[uid] && maySearch {
		u.known[uid] = u.hasDescendant(uid)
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
