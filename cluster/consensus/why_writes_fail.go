package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
)

// WriteError returns nil if a write through this node can succeed now. Otherwise it says why not,
// and what to do. It does not ask other nodes; what it returns may be a second old.
func (n *Node) WriteError() error {
	if err := n.excluded(); err != nil {
		return err
	}
	view := n.currentView()
	switch {
	case view.noWrites != nil:
		return view.noWrites
	case view.leader == "":
		return n.describeNoLeader("", nil)
	case view.leader == n.id:
		return n.leaderWriteError()
	}
	return nil
}

func (n *Node) leaderWriteError() error {
	err := n.leaderRefusal()
	if err == nil || errors.Is(err, fault.ErrNotLeader) { // With that error, writes wait for the next leader.
		return n.commitStallError()
	}
	return err
}

// excluded returns an error if this node takes no part in the cluster any more.
func (n *Node) excluded() error {
	if err := n.membership.Removed(); err != nil {
		return err
	}
	return n.Diverged()
}

// noLeaderError returns the error of a request that no leader has handled. The parameter reason is
// the result of [Node.WriteError], and is returned if it explains why there is no leader. Otherwise
// the error is "no leader" followed by the text missing, such as "confirmed the read".
func noLeaderError(reason error, missing string) error {
	if errors.Is(reason, fault.ErrNoLeader) {
		return reason
	}
	return fmt.Errorf("%w %s", fault.ErrNoLeader, missing)
}

// LeaderFault returns what is wrong between this node and the leader although writes can succeed,
// or "".
func (n *Node) LeaderFault() string { return n.currentView().fault }

// FollowError returns nil if this node receives new writes from the leader, or commits them itself.
// Otherwise it says why not.
func (n *Node) FollowError() error {
	if err := n.Diverged(); err != nil {
		return err
	}
	leader, _ := n.Leader()
	if text := n.LeaderFault(); leader == "" && text != "" {
		return fmt.Errorf("%w: %s", fault.ErrNotReady, text)
	}
	if err := n.config.Stalls.Err(); err != nil {
		// This error is not a [fault.ErrNotReady], which would end the watches. If the other nodes
		// can take writes without this node, this node exits soon anyway.
		return fmt.Errorf("%w; check this node's disk", err)
	}
	if leader != "" {
		return n.commitStallError()
	}
	if err := n.WriteError(); err != nil {
		return err
	}
	return n.describeNoLeader("", nil)
}

// describeNoLeader returns the error of requests that find no leader. The parameter follows is the
// leader that this node follows, if any. The members are nil if they have not been asked yet.
func (n *Node) describeNoLeader(follows string, members peer.View) error {
	voters := n.peers.Voters()
	switch {
	case len(voters) == 0:
		return fmt.Errorf("%w: %s", fault.ErrNoLeader, n.membership.WaitsFor())
	case follows != "":
		return fmt.Errorf("%w can be reached: %s is not responding", fault.ErrNoLeader, n.peers.LabelOf(follows))
	case members == nil:
		return fmt.Errorf("%w can be reached: this node is waiting for one (term %d)",
			fault.ErrNoLeader, n.raft.CurrentTerm())
	}

	var unresponsive []string
	advice := "start the unreachable nodes or restore network connectivity"
	for _, e := range members.Filter(func(e peer.Entry) bool { return e.Voter && !e.Responds() }) {
		unresponsive = append(unresponsive, n.peers.LabelOf(e.RaftID))
		if auth.IsTLSError(e.Err) {
			advice = "TLS handshakes are failing; check the nodes' certificates and ca.crt"
		}
	}

	seen := len(voters) - len(unresponsive)
	needed := len(voters)/2 + 1
	text := fmt.Sprintf("this node is waiting for one (term %d, %d of %d voters reachable)",
		n.raft.CurrentTerm(), seen, len(voters))
	if len(unresponsive) > 0 {
		slices.Sort(unresponsive)
		text += "; no response from " + strings.Join(unresponsive, " and ")
	}
	if seen < needed {
		text += fmt.Sprintf("; %s (quorum requires %d voters)", advice, needed)
	}
	return fmt.Errorf("%w can be reached: %s", fault.ErrNoLeader, text)
}
