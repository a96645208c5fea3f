package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// heardClusters keeps a node from forming a cluster beside one that exists. The node may be a member that has lost its disk.
type heardClusters struct {
	identity *identity
	log      *slog.Logger

	last atomic.Pointer[heardNode]
}

// heardNode is a member of a cluster that has contacted this node while it had none.
type heardNode struct {
	host string
	at   time.Time
}

// recentlyHeard is how long after its last contact a node is taken for running.
const recentlyHeard = 10 * time.Second

// hear stores that a node at an address has named its cluster, if this node has none. From then on it joins and forms none.
func (h *heardClusters) hear(clusterID, from string) {
	if clusterID == "" || h.identity.ClusterID() != "" {
		return
	}
	host, _, _ := net.SplitHostPort(from)
	if last := h.last.Load(); last != nil && time.Since(last.at) < recentlyHeard {
		host = last.host // so that the reason in the log does not alternate between two nodes
	}
	h.last.Store(&heardNode{host, time.Now()})
	if h.identity.hear(clusterID) {
		h.log.Info("this node has heard of a cluster: it will join that one and form no other", "cluster", clusterID, "from", from)
	}
}

// hearPeer is hear for the peer port. The sender of a bootstrap call may name a cluster that does not exist yet.
func (h *heardClusters) hearPeer(clusterID, from, call string) {
	if !strings.HasPrefix(call, bootstrapPrefix) {
		h.hear(clusterID, from)
	}
}

// clusterNotFound says why this node waits for a cluster that it has heard of.
func (h *heardClusters) clusterNotFound(heard []string) error {
	clusterID := strings.Join(heard, " or ")
	if last := h.last.Load(); last != nil && time.Since(last.at) < recentlyHeard {
		return fmt.Errorf("a node of cluster %s runs on %s, and gossip has not found it yet: if this persists, start this node with "+
			"--join and the gossip address of that node", clusterID, last.host)
	}
	return fmt.Errorf("no node of cluster %s has been found, and this node forms no other beside it: start the nodes of that cluster, "+
		"or, if all of them have lost their data, run 'muster cluster init --force'", clusterID)
}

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
	if err != nil && node.Name != f.g.raftID { // After a recovery, the old nodes still spread the former cluster of this one.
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
