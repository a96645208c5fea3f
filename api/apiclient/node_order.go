package apiclient

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/backoff"
)

// A node that failed is asked after the others for a random time, which doubles with each failure.
// Without the randomness, all clients would return to it at the same moment.
const (
	minPenalty = time.Second
	maxPenalty = time.Minute
)

// endpoint is a node that the client can ask.
type endpoint struct {
	url          *url.URL
	respondedAt  time.Time
	failing      bool // since its last response
	penalties    backoff.Backoff
	penaltyUntil time.Time
	unproven     bool // the address was discovered, and has never responded

	// leaderlessAt is the time of the last response if that has named no leader, and otherwise zero.
	leaderlessAt time.Time

	// lastFailure is nil if the node has not failed since any node has named a leader.
	lastFailure error
}

// is reports whether u is the URL of the endpoint. Schemes and host names are not case-sensitive.
func (e *endpoint) is(u *url.URL) bool { return strings.EqualFold(e.url.String(), u.String()) }

// endpoints holds the nodes that a client knows. It is safe for concurrent use.
type endpoints struct {
	pinned bool                 // no endpoints are discovered
	check  func(*url.URL) error // returns why a discovered address must not be used

	mu         sync.Mutex
	configured []*endpoint // never removed
	discovered []*endpoint // from responses of the cluster
	leader     string      // base URL; empty if unknown
	stay       *endpoint   // see [endpoints.stayAt]; can be nil
	watched    *endpoint   // the node that has last opened a watch; can be nil
}

// preference is the node that a call tries first, unless it is failing.
type preference int

const (
	preferNone preference = iota
	preferLeader

	// preferWatched is for calls that a client repeats all the time. They share a connection with
	// the acknowledgements of its watch. So the connections of all clients spread over the nodes,
	// and a new leader does not get a handshake from each client.
	preferWatched

	// preferAnyWithLeader is for call reports. A node that is cut off accepts them, but the leader
	// can't read them there, and would take their services for idle. So they go to the leader or to
	// a node that knows it, and to each node in turn while none does.
	preferAnyWithLeader
)

// all returns all endpoints in the order in which they are asked by default.
// The caller must hold e.mu.
func (e *endpoints) all() []*endpoint { return slices.Concat(e.configured, e.discovered) }

// order returns all endpoints in the order in which to ask them. Failed nodes come last until their
// penalty ends. After that, only one caller tries such a node first; the others wait for its
// result, which can take up to timeout. A discovered address that has only failed stays behind
// those that work: a client behind a load balancer may never reach it.
func (e *endpoints) order(prefer preference, timeout time.Duration) []*endpoint {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	nodes := e.all()
	penalty := func(n *endpoint) time.Time {
		if n.failing && (n.unproven || now.Before(n.penaltyUntil)) {
			return n.penaltyUntil
		}
		return time.Time{}
	}
	slices.SortStableFunc(nodes, func(a, b *endpoint) int {
		if c := penalty(a).Compare(penalty(b)); c != 0 {
			return c
		}
		if c := a.leaderlessAt.Compare(b.leaderlessAt); c != 0 && prefer == preferAnyWithLeader {
			return c
		}
		return cmp.Compare(e.rank(a, prefer), e.rank(b, prefer))
	})
	if first := nodes[0]; first.failing && !now.Before(first.penaltyUntil) {
		first.penaltyUntil = now.Add(timeout)
	}
	return nodes
}

func (e *endpoints) rank(n *endpoint, prefer preference) int {
	wantsLeader := prefer == preferLeader || prefer == preferAnyWithLeader
	switch {
	case n == e.stay:
		return 0
	case wantsLeader && n.url.String() == e.leader, prefer == preferWatched && n == e.watched:
		return 1
	default:
		return 2
	}
}

func (e *endpoints) setWatched(n *endpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watched = n
}

func (e *endpoints) lastWatched() *endpoint {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.watched
}

// withFirst moves or adds a node to the front of a list, which it overwrites.
func withFirst(first *endpoint, nodes []*endpoint) []*endpoint {
	others := slices.DeleteFunc(nodes, func(n *endpoint) bool { return n == first })
	return slices.Insert(others, 0, first)
}

// respondedWithin reports whether a node has responded within a time, and has not failed since.
func (e *endpoints) respondedWithin(n *endpoint, d time.Duration) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !n.failing && time.Since(n.respondedAt) < d
}

// stayAt decides whether all calls go to the node of the last response. They do for a short-lived
// client, and after a slow response: the client has a connection to that node, and an overloaded
// cluster can't afford more handshakes.
func (e *endpoints) stayAt(n *endpoint, stay bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stay = nil
	if stay {
		e.stay = n
	}
}

// failed records a failure of a node. If all nodes have failed since one has named a leader, it
// returns the other clusters that have responded at configured addresses. It leaves out the
// discovered addresses: the user has not chosen them, and an unrelated cluster may have taken one
// over since the client learned it.
func (e *endpoints) failed(n *endpoint, err error) (others []otherCluster) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !n.failing {
		n.failing = true
		n.penalties = backoff.New(minPenalty, maxPenalty)
	}
	n.lastFailure = err
	n.penaltyUntil = time.Now().Add(n.penalties.Next())
	if n.url.String() == e.leader {
		e.leader = "" // The next response of another node names the new leader.
	}
	if slices.ContainsFunc(e.all(), func(n *endpoint) bool { return n.lastFailure == nil }) {
		return nil
	}
	for _, n := range e.configured {
		if mismatch, ok := errors.AsType[*clusterMismatchError](n.lastFailure); ok {
			others = append(others, otherCluster{mismatch.actual, n})
		}
	}
	return others
}

// responded records a response of a node and the leader that the response names.
func (e *endpoints) responded(node *url.URL, leader string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, n := range e.all() {
		if n.url == node {
			n.respondedAt = time.Now()
			n.failing = false
			n.unproven = false
			n.leaderlessAt = time.Time{}
			if leader == "" {
				n.leaderlessAt = n.respondedAt
			}
		}
		if leader != "" {
			n.lastFailure = nil
		}
	}
	if leader == "" || leader == e.leader {
		return
	}
	// If the named leader has just failed, the node that responded may not have noticed yet.
	if n := e.add(leader); n != nil && (!n.failing || time.Now().After(n.penaltyUntil)) {
		e.leader = n.url.String()
		n.leaderlessAt = time.Time{}
	}
}

// add returns the endpoint at an address and adds it if it is new. It returns nil if the address is
// invalid, or if its scheme differs from all configured addresses: a client that was configured
// with HTTPS must not send its token over HTTP. The caller must hold e.mu.
func (e *endpoints) add(address string) *endpoint {
	u, err := ParseAddress(address)
	sameScheme := func(n *endpoint) bool { return n.url.Scheme == u.Scheme }
	if err != nil || u.Path != "" || !slices.ContainsFunc(e.configured, sameScheme) {
		return nil
	}
	for _, n := range e.all() {
		if n.is(u) {
			return n
		}
	}
	if e.pinned || e.check(u) != nil {
		return nil
	}
	n := &endpoint{url: u, unproven: true}
	e.discovered = append(e.discovered, n)
	return n
}

// setDiscovered replaces the discovered endpoints. It ignores addresses that are empty or invalid.
func (e *endpoints) setDiscovered(addresses []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var current []*endpoint
	for _, address := range addresses {
		if n := e.add(address); n != nil {
			current = append(current, n)
		}
	}
	e.discovered = slices.DeleteFunc(e.discovered, func(n *endpoint) bool { return !slices.Contains(current, n) })
}

// mayBeBalancer reports whether the client may reach all nodes through one address, so that only a
// new connection leads to another node.
func (e *endpoints) mayBeBalancer() bool { return len(e.configured) == 1 }

func (e *endpoints) configuredURLs() (urls []*url.URL) {
	for _, n := range e.configured {
		urls = append(urls, n.url)
	}
	return urls
}

func (e *endpoints) count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.configured) + len(e.discovered)
}

// Leader returns the base URL of the leader according to the latest responses, or "" if it is
// unknown.
func (c *Client) Leader() string {
	c.endpoints.mu.Lock()
	defer c.endpoints.mu.Unlock()
	return c.endpoints.leader
}
