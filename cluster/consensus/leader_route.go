package consensus

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
)

// route says how a request reaches the leader.
// A node that the leader can't reach sends its requests through another node.
type route struct {
	leader string // Raft id; "" if no leader can be reached
	via    string // Raft id of the node that relays the request; "" if it is sent directly
}

// leaderView is what this node has found out about the leader from the table of peers.
type leaderView struct {
	route

	noWrites error  // why writes through this node fail; nil if they can succeed
	fault    string // what is wrong between this node and the leader; "" if nothing is
}

const (
	// routeInterval is how often a node asks all others for their status while no leader responds.
	routeInterval = 250 * time.Millisecond

	// routeTimeout is how long the other nodes may take to respond to that, before the multiplier.
	routeTimeout = 500 * time.Millisecond

	// faultDelay is how long a fault between this node and one leader must last before it is
	// reported, before the multiplier. Every change of the leader looks like such a fault for a
	// moment: this node follows nobody, although another node leads.
	faultDelay = workaround.HeartbeatTimeout

	// Requests to the leader must fail for routeWarningDelay before the node logs a warning. The
	// reason may change with every node that stops, so at least routeWarningInterval lies between
	// two warnings.
	routeWarningDelay    = 2 * time.Second
	routeWarningInterval = 10 * time.Second
)

// routeWatcher finds out how requests reach the leader. Raft is not enough for that, because it
// only knows a leader that reaches this node. Only one goroutine uses a routeWatcher.
type routeWatcher struct {
	*Node

	follows string    // the leader that this node follows
	failing time.Time // when the leader stopped responding or was lost; zero while it responds

	found   string    // the leader that the other nodes have named; "" if there is none
	foundAt time.Time // when they first named it

	logged   string // the last warning; "" after the leader has responded again
	loggedAt time.Time
}

func (w *routeWatcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		leader, leaderChanged := w.Leader()
		tableChanged := w.peers.Changed()
		if view, ok := w.check(ctx, leader); ok && ctx.Err() == nil {
			w.setView(leader, view)
			w.logView(view)
		}
		var retry <-chan time.Time
		if !w.failing.IsZero() {
			// While the leader fails, each check changes the table.
			// Waiting for a change would make a busy loop.
			tableChanged = nil
			retry = time.After(routeInterval)
		}
		select {
		case <-leaderChanged:
		case <-tableChanged:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// check reads the status of the leader, or asks all nodes if the leader is failing. It returns
// false if it has learned nothing: the leader has missed a single request, and its response may be
// late.
func (w *routeWatcher) check(ctx context.Context, leader string) (view leaderView, ok bool) {
	if leader != w.follows {
		w.follows = leader
		w.failing = time.Time{}
		w.found = ""
	}

	direct := leaderView{leader: leader}
	if leader == w.id {
		return direct, true
	}
	if leader != "" && w.failing.IsZero() {
		e := w.peers.Get(leader)
		if e.AskedAt.Before(w.LeaderSince()) {
			// The entry is older than this leadership. The table asks a new leader as soon as this
			// node knows it as a member.
			return view, false
		}
		if !e.Leads() {
			// The failure counts from now, because the leader may have run for a while after the
			// request was sent.
			w.failing = time.Now()
		}
		direct.noWrites = e.Status.WriteError.Decode()
		return direct, e.Leads()
	}

	w.failing = cmp.Or(w.failing, time.Now())
	members := w.peers.Refresh(ctx, w.Scaled(routeTimeout))
	view.route = chooseRoute(members, w.id, w.failing)
	if view.leader != w.found {
		w.found = view.leader
		w.foundAt = time.Now()
	}
	if view.leader == "" {
		view.noWrites = w.describeNoLeader(leader, members)
		return view, true
	}

	nextHop := cmp.Or(view.via, view.leader)
	view.noWrites = w.peers.Get(nextHop).Status.WriteError.Decode()
	if text := w.describeFault(leader, view.route); text == "" {
		w.failing = time.Time{}
		w.found = ""
	} else if time.Since(w.foundAt) >= w.Scaled(faultDelay) {
		view.fault = text
	}
	return view, true
}

// chooseRoute returns the route to the leader with the highest term. A node can relay requests if
// it has had contact with the leader after the leader began to fail for this node. Otherwise the
// leader may have crashed, and the other node has not noticed it yet.
func chooseRoute(members peer.View, self string, failing time.Time) (best route) {
	var bestTerm uint64
	for _, e := range members.Filter(peer.Entry.Responds) {
		r := route{leader: e.Status.Leader, via: e.RaftID}
		if e.Leads() {
			r = route{leader: e.RaftID}
		}
		includesSelf := r.leader == self || r.via == self
		if r.leader == "" || includesSelf {
			continue
		}
		lastContact := e.RespondedAt.Add(-e.Status.LastContact)
		if r.via != "" && !lastContact.After(failing) {
			continue
		}

		// Within a term, the direct route wins, because its via is "". Among relays the lowest Raft
		// id wins, so that the route does not change needlessly.
		term := e.Status.Term
		winsTie := term == bestTerm && r.via < best.via
		better := term > bestTerm || winsTie
		if best.leader == "" || better {
			best = r
			bestTerm = term
		}
	}
	return best
}

// logView logs a warning if requests to the leader fail or take a detour, and a message when they
// work again.
func (w *routeWatcher) logView(view leaderView) {
	text := view.fault
	if view.noWrites != nil {
		text = view.noWrites.Error()
	}
	if w.membership.JoinedCluster() == "" {
		// The cluster search logs why there is no cluster.
		// The wait for the first leader begins when there is one.
		w.failing = time.Now()
		return
	}
	if w.Diverged() != nil {
		return // That has been logged, and the network is not at fault.
	}
	if text == "" {
		if w.logged != "" {
			w.logged = ""
			w.log.Info("connectivity to leader restored", "leader", w.peers.NameOf(view.leader))
		}
		return
	}
	if text == w.logged || time.Since(w.loggedAt) < routeWarningInterval {
		return
	}
	if time.Since(w.failing) < routeWarningDelay {
		return // The reason is probably an election.
	}

	if view.noWrites != nil {
		w.log.Warn("writes through this node are failing", "reason", text)
	} else {
		w.log.Warn("connectivity to leader degraded", "reason", text)
	}
	w.logged = text
	w.loggedAt = time.Now()
}

// describeFault returns what is wrong between this node and the leader, or "".
// The parameter follows is the leader that this node follows, if any.
func (w *routeWatcher) describeFault(follows string, r route) string {
	leader := w.peers.LabelOf(r.leader)
	switch {
	case r.via == "" && follows == "":
		return fmt.Sprintf("this node can reach leader %s but is not receiving new writes from it; "+
			"check that the leader can connect to %s", leader, w.peers.Self().PeerAddr)
	case r.via == "":
		return ""
	case follows == "":
		return fmt.Sprintf("this node cannot reach leader %s and is not receiving new writes; "+
			"requests are being relayed through %s; check the network between this node and the leader",
			leader, w.peers.NameOf(r.via))
	default:
		return fmt.Sprintf("this node cannot reach leader %s, although the leader can reach this node; "+
			"requests are being relayed through %s; check the firewall", leader, w.peers.NameOf(r.via))
	}
}
