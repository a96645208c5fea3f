package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
)

// route is the way of a request to the leader. A node that the leader can't reach sends its requests through another node.
type route struct {
	leader string // Raft id; "" if no leader can be reached
	via    string // Raft id of the node that passes the request on; "" if it is sent directly
}

// leaderView is what this node has found out about the leader by asking other nodes.
type leaderView struct {
	route

	noWrites error  // why writes through this node fail; nil if they can succeed
	fault    string // what is wrong between this node and the leader; "" if nothing is
}

const (
	// A node asks the leader for its status every routeInterval. While the leader does not answer, the node asks all others
	// every shortRouteInterval.
	routeInterval      = time.Second
	shortRouteInterval = 250 * time.Millisecond

	// routeTimeout is how long they may take to answer, before the multiplier.
	routeTimeout = 500 * time.Millisecond

	// maxEntryWait is how long a log entry takes at most while writes are considered possible, before the multiplier.
	maxEntryWait = 5 * time.Second

	// Requests to the leader must fail for routeWarningDelay before the node logs it. The reason may change with every node
	// that stops, and is logged every routeWarningInterval at most.
	routeWarningDelay    = 2 * time.Second
	routeWarningInterval = 10 * time.Second
)

// routeWatcher finds out how requests reach the leader. Raft only knows a leader that reaches this node. It is used by one
// goroutine.
type routeWatcher struct {
	member  *Member
	leader  string    // that this node follows
	failing time.Time // when the leader stopped answering or was lost; zero while it answers

	logged   string // the last warning; "" after the leader has answered again
	loggedAt time.Time
}

func (m *Member) watchRoute(ctx context.Context) {
	w := routeWatcher{member: m}
	for {
		leader, changed := m.Leader()
		if view, ok := w.check(ctx, leader); ok && ctx.Err() == nil {
			m.leadership.setView(leader, view)
			w.log(view)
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
// leader has missed a single check, and its answer may be late.
func (w *routeWatcher) check(ctx context.Context, leader string) (view leaderView, ok bool) {
	m := w.member
	now := time.Now()
	if leader != w.leader {
		w.leader, w.failing = leader, time.Time{}
	}
	if leader == m.RaftID() {
		return leaderView{route: route{leader: leader}}, true
	}
	ctx, cancel := context.WithTimeout(ctx, routeTimeout*time.Duration(m.config.RaftMultiplier))
	defer cancel()
	if leader != "" && w.failing.IsZero() {
		st, err := m.fetchStatus(ctx, leader)
		if err == nil && st.State == stateLeader {
			return leaderView{route: route{leader: leader}, noWrites: st.NoWrites.error()}, true
		}
		w.failing = now
		return view, false
	}
	if w.failing.IsZero() {
		w.failing = now
	}
	others := slices.DeleteFunc(slices.Clone(m.servers()), func(s raft.Server) bool { return string(s.ID) == m.RaftID() })
	statuses := m.fetchStatuses(ctx, others)
	view.route = chooseRoute(statuses, m.RaftID(), now, w.failing)
	if view.leader == "" {
		view.noWrites = m.describeNoLeader(leader, statuses)
		return view, true
	}
	view.noWrites = statuses[raft.ServerID(view.next())].NoWrites.error()
	view.fault = m.describeFault(leader, view.route)
	if view.fault == "" {
		w.failing = time.Time{}
	}
	return view, true
}

// next returns the node to which a request is sent.
func (r route) next() string { return cmp.Or(r.via, r.leader) }

// chooseRoute returns the way to the leader with the highest term, from the statuses that other nodes have sent since the time
// asked. A node can pass requests on if it has heard from the leader after the leader began to fail for this node. Otherwise
// the leader may have crashed, and the other node has not noticed it yet.
func chooseRoute(statuses map[raft.ServerID]status, self string, asked, failing time.Time) (best route) {
	var term uint64
	for id, st := range statuses {
		r := route{leader: st.Leader, via: string(id)}
		if st.State == stateLeader {
			r = route{leader: string(id)}
		}
		heard := r.via == "" || asked.Add(-st.LastContact).After(failing)
		if r.leader == "" || r.leader == self || !heard {
			continue
		}
		// The direct way comes first. Of the others it is always the same one, so that the way does not change needlessly.
		if best.leader == "" || st.Term > term || st.Term == term && r.via < best.via {
			best, term = r, st.Term
		}
	}
	return best
}

// log logs that requests to the leader fail or take another way, and the end of that.
func (w *routeWatcher) log(view leaderView) {
	log := w.member.config.Log
	text := view.fault
	if view.noWrites != nil {
		text = view.noWrites.Error()
	}
	switch {
	case w.member.ClusterID() == "": // findCluster logs why.
		w.failing = time.Now() // The wait for the first leader begins when there is a cluster.
	case text == "" && w.logged != "":
		w.logged = ""
		log.Info("requests reach the leader again", "leader", w.member.nameOf(view.leader))
	case text == "" || text == w.logged || time.Since(w.loggedAt) < routeWarningInterval:
	case time.Since(w.failing) < routeWarningDelay: // probably an election
	case view.noWrites != nil:
		log.Warn("writes through this node fail", "reason", text)
		w.logged, w.loggedAt = text, time.Now()
	default:
		log.Warn(text)
		w.logged, w.loggedAt = text, time.Now()
	}
}

// describeNoLeader returns the error of requests that find no leader. The parameter follows is the leader that this node
// follows, if any. The statuses are those of all other nodes that answer, or nil if they have not been asked yet.
func (m *Member) describeNoLeader(follows string, statuses map[raft.ServerID]status) error {
	voters := m.voters()
	switch {
	case len(voters) == 0:
		return fmt.Errorf("%w: %s", fault.ErrNoLeader, m.waitsFor())
	case follows != "":
		return fmt.Errorf("%w can be reached: %s does not answer", fault.ErrNoLeader, m.labelOf(follows))
	case statuses == nil:
		return fmt.Errorf("%w can be reached: waiting for a leader (term %d)", fault.ErrNoLeader, m.Term())
	}
	var silent []string
	for _, v := range voters {
		if _, answered := statuses[v.ID]; !answered && string(v.ID) != m.RaftID() {
			silent = append(silent, m.labelOf(string(v.ID)))
		}
	}
	seen, needed := len(voters)-len(silent), len(voters)/2+1
	text := fmt.Sprintf("waiting for a leader (term %d, %d of %d voters seen)", m.Term(), seen, len(voters))
	if len(silent) > 0 {
		slices.Sort(silent)
		text += "; no answer from " + strings.Join(silent, " and ")
	}
	if seen < needed {
		text += fmt.Sprintf(": start these nodes or repair the network, because %d voters must see each other", needed)
	}
	return fmt.Errorf("%w can be reached: %s", fault.ErrNoLeader, text)
}

// describeFault returns what is wrong between this node and the leader, or "". The parameter follows is the leader that this
// node follows, if any.
func (m *Member) describeFault(follows string, r route) string {
	leader := m.labelOf(r.leader)
	switch {
	case r.via == "" && follows == "":
		return fmt.Sprintf("this node reaches the leader %s, but gets no new writes from it: check that the leader can connect to %s",
			leader, m.PeerAddr())
	case r.via == "":
		return ""
	case follows == "":
		return fmt.Sprintf("this node can't reach the leader %s and gets no new writes; it sends requests to the leader through %s: "+
			"check the network between this node and the leader", leader, m.nameOf(r.via))
	default:
		return fmt.Sprintf("this node can't reach the leader %s, although the leader reaches this node; it sends requests to the "+
			"leader through %s: check the firewall", leader, m.nameOf(r.via))
	}
}

// labelOf returns the name and the address of a node.
func (m *Member) labelOf(raftID string) string {
	address, _ := m.peerAddress(raftID)
	return fmt.Sprintf("%s (%s)", m.nameOf(raftID), cmp.Or(parseServer(address).PeerAddr, "address unknown"))
}

// WriteError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do. It does not
// ask other nodes; what it returns may be a second old.
func (m *Member) WriteError() error {
	if err := m.Removed(); err != nil {
		return err
	}
	view := m.leadership.currentView()
	switch {
	case view.noWrites != nil:
		return view.noWrites
	case view.leader == "":
		return m.describeNoLeader("", nil)
	case view.leader == m.RaftID():
		return m.leaderWriteError()
	}
	return nil
}

func (m *Member) leaderWriteError() error {
	err := m.refusal()
	switch limit := maxEntryWait * time.Duration(m.config.RaftMultiplier); {
	case errors.Is(err, ErrNotLeader):
		return nil // Writes wait for the next leader.
	case err == nil && m.batcher.waiting() > limit:
		return fmt.Errorf("%w: the leader %s has been waiting for more than %s until a majority has stored a write: "+
			"check the disks of the voters", fault.ErrTimeout, m.config.Name, limit)
	}
	return err
}

// noLeaderError returns the error of a request that no leader has handled. The reason is [Member.WriteError]. If that does not
// explain it, the error says only what no leader has done.
func noLeaderError(reason error, missing string) error {
	if errors.Is(reason, fault.ErrNoLeader) {
		return reason
	}
	return fmt.Errorf("%w %s", fault.ErrNoLeader, missing)
}

// LeaderFault returns what is wrong between this node and the leader although writes can succeed, or "".
func (m *Member) LeaderFault() string { return m.leadership.currentView().fault }

// FollowError returns nil if this node is the leader, or receives new writes from it. Otherwise it says why not.
func (m *Member) FollowError() error {
	if leader, _ := m.Leader(); leader != "" {
		return nil
	}
	if text := m.LeaderFault(); text != "" {
		return fmt.Errorf("%w: %s", fault.ErrNotReady, text)
	}
	return m.WriteError()
}

// callForward asks a node to pass a request on to the leader that it follows. The request has the name of the call, a line
// break and the request for the leader.
const callForward = "forward"

func forwardRequest(name string, request []byte) []byte {
	return slices.Concat([]byte(name), []byte("\n"), request)
}

// handleForward tries the leader once, and only directly, so a request never passes more than one other node. The caller
// repeats it if necessary.
func (m *Member) handleForward(ctx context.Context, b []byte) (answer []byte, err error) {
	name, request, _ := bytes.Cut(b, []byte("\n"))
	leader, _ := m.Leader()
	call := m.newLeaderCall(string(name), request, &answer)
	err = call.tryOnce(ctx, route{leader: leader})
	return answer, err
}
