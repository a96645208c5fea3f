package gossip

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/peer"
)

const (
	// maxUnlisted limits the nodes in the gossip of a member that are not in its configuration. It needs them only to
	// learn that it was removed. A low limit keeps forged nodes from filling the gossip of a node that joins.
	maxUnlisted = 8

	// forgetAfter is how long a node that is gone and is no member counts for the limits.
	// Memberlist keeps it about as long.
	forgetAfter = time.Minute
)

// errNotMember is why gossip ignores a node.
var errNotMember = errors.New("the node is not a member of this cluster")

// memberFilter keeps the gossip of a member to its own cluster. Otherwise two clusters that know one address of each
// other would merge their lists of nodes. Memberlist calls it with its lock held, so it must not call memberlist.
type memberFilter struct{ g *Gossip }

// NotifyAlive refuses nodes of other clusters, nodes without a cluster, and what [Gossip.accepts] refuses. A node
// without a cluster accepts nodes of any cluster.
func (f memberFilter) NotifyAlive(node *memberlist.Node) error {
	m, own := decodeNode(node), f.g.Self().ClusterID
	if err := f.checkCluster(node); err != nil {
		if node.Name != f.g.raftID { // After a recovery, the old nodes still spread the former cluster of this one.
			f.g.forget(node.Name) // It may be known from before it had a cluster.
		}
		return err
	}
	valid := m.Name != "" && len(node.Meta) <= maxMeta && len(node.Name) <= maxMeta
	if node.Name == f.g.raftID || (valid && (own == "" || m.ClusterID == own) && f.g.accepts(m)) {
		return nil
	}
	return errNotMember
}

// NotifyMerge fails the exchange with a node that only knows members of other clusters. One of them is not enough for
// that: a new node that knows two clusters must be able to talk to both.
func (f memberFilter) NotifyMerge(nodes []*memberlist.Node) error {
	var refusal error
	for _, node := range nodes {
		if refusal = f.checkCluster(node); refusal == nil {
			return nil
		}
	}
	return refusal
}

// checkCluster returns an error if this node and another one are members of different clusters.
func (f memberFilter) checkCluster(node *memberlist.Node) error {
	m, own := decodeNode(node), f.g.Self().ClusterID
	if m.ClusterID == "" || own == "" || m.ClusterID == own {
		return nil
	}
	if f.g.isNewCluster(m.ClusterID) {
		f.g.log.Warn("gossip has found a node of another cluster and ignores it: --join must name nodes of one cluster only",
			"node", m.Name, "address", node.Address(), "cluster", m.ClusterID, "own_cluster", own)
	}
	return fmt.Errorf("%w: it belongs to %s, not to %s", errNotMember, m.ClusterID, own)
}

// forget hides a node. It still counts for [peer.MaxMembers], because memberlist keeps it.
func (g *Gossip) forget(raftID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n, ok := g.known[raftID]; ok {
		n.hidden, n.leftAt = true, time.Now()
		g.known[raftID] = n
	}
}

// isNewCluster reports whether another cluster is to be logged for the first time.
func (g *Gossip) isNewCluster(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := !g.logged[id] && len(g.logged) < peer.MaxMembers
	if first {
		g.logged[id] = true
	}
	return first
}

// accepts reports whether a message about another node may be accepted.
func (g *Gossip) accepts(n peer.Info) bool {
	members, accepted := g.membership.MemberIDs(), g.membership.AcceptsNode(n)
	if !slices.Contains(members, n.RaftID) && (!accepted || !g.hasRoom(n.RaftID, members)) {
		g.Refusals.Add(1)
		return false
	}
	return accepted
}

// hasRoom reports whether gossip may have a node that is no member. The places of the members are reserved.
func (g *Gossip) hasRoom(raftID string, members []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.known[raftID]; ok {
		return true
	}
	others := slices.DeleteFunc(slices.Collect(maps.Keys(g.known)), func(id string) bool { return slices.Contains(members, id) })
	free := peer.MaxMembers - len(others)
	if len(members) > 0 {
		free = min(maxUnlisted, peer.MaxMembers-len(members)) - len(others)
	}
	for _, id := range others {
		if left := g.known[id].leftAt; free <= 0 && !left.IsZero() && time.Since(left) > forgetAfter {
			delete(g.known, id)
			free++
		}
	}
	return free > 0
}
