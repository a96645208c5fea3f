package cluster

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/hashicorp/memberlist"
)

var errForeignCluster = errors.New("the node is a member of another cluster")

// isForeign reports whether two nodes are members of different clusters.
func (m nodeMeta) isForeign(other nodeMeta) bool {
	return m.ClusterID != "" && other.ClusterID != "" && m.ClusterID != other.ClusterID
}

// foreignFilter keeps members of other clusters out of gossip. Otherwise two clusters that know one address of each other
// would merge their lists of nodes. Memberlist calls it with its lock held, so it must not call memberlist.
type foreignFilter struct{ g *gossip }

// NotifyAlive refuses a node of another cluster, and forgets what is known of it from before it had a cluster.
func (f foreignFilter) NotifyAlive(node *memberlist.Node) error {
	err := f.check(node)
	if err != nil {
		f.g.forget(node.Name)
	}
	return err
}

// NotifyMerge fails the exchange with a node that only knows members of other clusters. One of them is not enough for that:
// a new node that knows two clusters must be able to talk to both.
func (f foreignFilter) NotifyMerge(nodes []*memberlist.Node) error {
	var refusal error
	for _, node := range nodes {
		err := f.check(node)
		if err == nil {
			return nil
		}
		refusal = err
	}
	return refusal
}

func (f foreignFilter) check(node *memberlist.Node) error {
	var m nodeMeta
	if err := json.Unmarshal(node.Meta, &m); err != nil {
		return nil //nolint:nilerr // gossipEvents ignores the node
	}
	local := f.g.localMeta()
	if !m.isForeign(local) {
		return nil
	}
	if f.g.firstSeen(m.ClusterID) {
		f.g.log.Warn("gossip has found a node of another cluster and ignores it: --join must name nodes of one cluster only",
			"node", m.Name, "address", node.Address(), "cluster", m.ClusterID, "own_cluster", local.ClusterID)
	}
	return fmt.Errorf("%w: %s, not %s", errForeignCluster, m.ClusterID, local.ClusterID)
}

func (g *gossip) forget(raftID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.known, raftID)
}
