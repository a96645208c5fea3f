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
	// maxUnlisted limits the nodes in the gossip of a member that are not in its configuration. A
	// member needs such nodes only to learn that it was removed. A low limit keeps forged nodes
	// from filling the gossip of a node that joins.
	maxUnlisted = 8

	// forgetAfter is how long a node that is gone and is no member counts for the limits.
	// Memberlist keeps such a node about as long.
	forgetAfter = time.Minute
)

// errNotMember is why gossip ignores a node.
var errNotMember = errors.New("node is not a member of this cluster")

// memberFilter keeps the gossip of a member to its own cluster. Otherwise two clusters would merge
// their lists of nodes as soon as one knew an address of the other. Memberlist calls the filter
// with its lock held, so the filter must not call memberlist.
type memberFilter struct{ g *Gossip }

// NotifyAlive refuses nodes of other clusters, nodes without a cluster, and what [Gossip.accepts]
// refuses. While this node has no cluster itself, it accepts nodes of any cluster, and nodes
// without one.
func (f memberFilter) NotifyAlive(node *memberlist.Node) error {
	info := decodeNode(node)
	ownCluster := f.g.Self().ClusterID
	if err := f.checkCluster(node); err != nil {
		// The node may be known from before it had a cluster. But this node must not forget itself:
		// after a recovery, the old nodes still spread its former cluster.
		if node.Name != f.g.raftID {
			f.g.forget(node.Name)
		}
		return err
	}
	if node.Name == f.g.raftID {
		return nil
	}

	tooLarge := len(node.Meta) > maxMeta || len(node.Name) > maxMeta
	if info.Name == "" || tooLarge {
		return errNotMember
	}
	if ownCluster != "" && info.ClusterID != ownCluster {
		return errNotMember
	}
	if !f.g.accepts(info) {
		return errNotMember
	}
	return nil
}

// NotifyMerge fails the exchange with a node that only knows members of other clusters. One such
// member is not enough to fail it: a new node that knows two clusters must be able to talk to both.
func (f memberFilter) NotifyMerge(nodes []*memberlist.Node) error {
	var refusal error
	for _, node := range nodes {
		refusal = f.checkCluster(node)
		if refusal == nil {
			return nil
		}
	}
	return refusal
}

// checkCluster returns an error if this node and another one are members of different clusters.
func (f memberFilter) checkCluster(node *memberlist.Node) error {
	info := decodeNode(node)
	ownCluster := f.g.Self().ClusterID
	bothHaveCluster := info.ClusterID != "" && ownCluster != ""
	if !bothHaveCluster || info.ClusterID == ownCluster {
		return nil
	}

	if f.g.isNewCluster(info.ClusterID) {
		f.g.log.Warn("ignoring gossip from a node of another cluster",
			"node", info.Name, "address", node.Address(), "cluster", info.ClusterID, "own_cluster", ownCluster,
			"hint", "all join addresses must belong to the same cluster")
	}
	return fmt.Errorf("%w: node is in cluster %s, expected %s", errNotMember, info.ClusterID, ownCluster)
}

// forget hides a node. The node still counts for [peer.MaxMembers], because memberlist keeps it.
func (g *Gossip) forget(raftID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n, ok := g.known[raftID]; ok {
		n.hidden = true
		n.leftAt = time.Now()
		g.known[raftID] = n
	}
}

// isNewCluster reports whether another cluster is to be logged for the first time.
func (g *Gossip) isNewCluster(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := !g.loggedClusters[id] && len(g.loggedClusters) < peer.MaxMembers
	if first {
		g.loggedClusters[id] = true
	}
	return first
}

// accepts reports whether a message about another node may be accepted.
func (g *Gossip) accepts(n peer.Info) bool {
	members := g.membership.MemberIDs()
	accepted := g.membership.AcceptsNode(n)
	if slices.Contains(members, n.RaftID) {
		return accepted
	}
	if !accepted || !g.hasRoom(n.RaftID, members) {
		g.Refusals.Add(1)
		return false
	}
	return true
}

// hasRoom reports whether gossip may have a node that is no member.
// The places of the members are reserved.
func (g *Gossip) hasRoom(raftID string, members []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.known[raftID]; ok {
		return true
	}

	others := slices.DeleteFunc(slices.Collect(maps.Keys(g.known)), func(id string) bool {
		return slices.Contains(members, id)
	})
	free := peer.MaxMembers - len(others)
	if len(members) > 0 {
		free = min(maxUnlisted, peer.MaxMembers-len(members)) - len(others)
	}

	for _, id := range others {
		leftAt := g.known[id].leftAt
		longGone := !leftAt.IsZero() && time.Since(leftAt) > forgetAfter
		if free <= 0 && longGone {
			delete(g.known, id)
			free++
		}
	}
	return free > 0
}
