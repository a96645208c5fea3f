package consensus

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/api"
)

// route is the way of a request to the leader. A node that the leader can't reach sends its requests through another node.
type route struct {
	leader string // Raft id; "" if no leader can be reached
	via    string // Raft id of the node that relays the request; "" if it is sent directly
}

// leaderView is what this node has found out about the leader by asking other nodes.
type leaderView struct {
	route

	noWrites error  // why writes through this node fail; nil if they can succeed
	fault    string // what is wrong between this node and the leader; "" if nothing is
}

const (
	// A node asks the leader for its status every routeInterval. While the leader does not respond, the node asks all others
	// every shortRouteInterval.
	routeInterval      = time.Second
	shortRouteInterval = 250 * time.Millisecond

	// routeTimeout is how long they may take to respond, before the multiplier.
	routeTimeout = 500 * time.Millisecond

	// Requests to the leader must fail for routeWarningDelay before the node logs it. The reason may change with every node
	// that stops, and is logged every routeWarningInterval at most.
	routeWarningDelay    = 2 * time.Second
	routeWarningInterval = 10 * time.Second
)

// routeWatcher finds out how requests reach the leader. Raft only knows a leader that reaches this node. It is used by one
// goroutine.
type routeWatcher struct {
	identity   *identity
	raft       *raftNode
	leadership *leadership
	directory  *directory
	diagnosis  *diagnosis
	log        *slog.Logger

	leader  string    // that this node follows
	failing time.Time // when the leader stopped responding or was lost; zero while it responds

	logged   string // the last warning; "" after the leader has responded again
	loggedAt time.Time
}

func (w *routeWatcher) run(ctx context.Context) {
	for {
		leader, changed := w.leadership.Leader()
		if view, ok := w.check(ctx, leader); ok && ctx.Err() == nil {
			w.leadership.setView(leader, view)
			w.logView(view)
		}
		pause := routeInterval
		if !w.failing.IsZero() {
			pause = shortRouteInterval
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// check asks the leader for its status, or all nodes if the leader is failing. It returns false if it has learned nothing: the
// leader has missed a single check, and its response may be late.
func (w *routeWatcher) check(ctx context.Context, leader string) (view leaderView, ok bool) {
	now := time.Now()
	if leader != w.leader {
		w.leader, w.failing = leader, time.Time{}
	}
	if leader == w.raft.id {
		return leaderView{route: route{leader: leader}}, true
	}
	ctx, cancel := context.WithTimeout(ctx, w.raft.scaled(routeTimeout))
	defer cancel()
	if leader != "" && w.failing.IsZero() {
		st, err := w.directory.fetchStatus(ctx, leader)
		if err == nil && st.State == api.StateLeader {
			return leaderView{route: route{leader: leader}, noWrites: st.NoWrites.Decode()}, true
		}
		w.failing = time.Now() // The leader may have run for a while after the request was sent.
		return view, false
	}
	if w.failing.IsZero() {
		w.failing = now
	}
	others := w.raft.others()
	statuses := w.directory.fetchStatuses(ctx, others)
	view.route = chooseRoute(statuses, w.raft.id, now, w.failing)
	if view.leader == "" {
		view.noWrites = w.diagnosis.describeNoLeader(leader, statuses)
		return view, true
	}
	view.noWrites = statuses[raft.ServerID(view.next())].NoWrites.Decode()
	view.fault = w.describeFault(leader, view.route)
	if view.fault == "" {
		w.failing = time.Time{}
	}
	return view, true
}

// next returns the node to which a request is sent.
func (r route) next() string { return cmp.Or(r.via, r.leader) }

// chooseRoute returns the way to the leader with the highest term, from the statuses that other nodes have sent since the time
// asked. A node can relay requests if it has had contact with the leader after the leader began to fail for this node. Otherwise
// the leader may have crashed, and the other node has not noticed it yet.
func chooseRoute(statuses map[raft.ServerID]status, self string, asked, failing time.Time) (best route) {
	var term uint64
	for id, st := range statuses {
		r := route{leader: st.Leader, via: string(id)}
		if st.State == api.StateLeader {
			r = route{leader: string(id)}
		}
		reachesLeader := r.via == "" || asked.Add(-st.LastContact).After(failing)
		if r.leader == "" || r.leader == self || !reachesLeader {
			continue
		}
		// The direct way comes first. Of the others it is always the same one, so that the way does not change needlessly.
		if best.leader == "" || st.Term > term || st.Term == term && r.via < best.via {
			best, term = r, st.Term
		}
	}
	return best
}

// logView logs that requests to the leader fail or take another way, and the end of that.
func (w *routeWatcher) logView(view leaderView) {
	text := view.fault
	if view.noWrites != nil {
		text = view.noWrites.Error()
	}
	switch {
	case w.identity.joinedCluster() == "": // The cluster search logs why.
		w.failing = time.Now() // The wait for the first leader begins when there is a cluster.
	case text == "" && w.logged != "":
		w.logged = ""
		w.log.Info("requests reach the leader again", "leader", w.directory.nameOf(view.leader))
	case text == "" || text == w.logged || time.Since(w.loggedAt) < routeWarningInterval:
	case time.Since(w.failing) < routeWarningDelay: // probably an election
	case view.noWrites != nil:
		w.log.Warn("writes through this node fail", "reason", text)
		w.logged, w.loggedAt = text, time.Now()
	default:
		w.log.Warn(text)
		w.logged, w.loggedAt = text, time.Now()
	}
}

// describeFault returns what is wrong between this node and the leader, or "". The parameter follows is the leader that this
// node follows, if any.
func (w *routeWatcher) describeFault(follows string, r route) string {
	leader := w.directory.labelOf(r.leader)
	switch {
	case r.via == "" && follows == "":
		return fmt.Sprintf("this node reaches the leader %s, but gets no new writes from it: check that the leader can connect to %s",
			leader, w.directory.self.PeerAddr)
	case r.via == "":
		return ""
	case follows == "":
		return fmt.Sprintf("this node can't reach the leader %s and gets no new writes; it sends requests to the leader through %s: "+
			"check the network between this node and the leader", leader, w.directory.nameOf(r.via))
	default:
		return fmt.Sprintf("this node can't reach the leader %s, although the leader reaches this node; it sends requests to the "+
			"leader through %s: check the firewall", leader, w.directory.nameOf(r.via))
	}
}
