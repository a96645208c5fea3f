package membership

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// seenClusters keeps a node from forming a cluster beside one that exists. The node may be a member that has lost its disk.
type seenClusters struct {
	identity *identity
	log      *slog.Logger

	last atomic.Pointer[clusterContact]
}

// clusterContact is a member of a cluster that has contacted this node while it had none.
type clusterContact struct {
	host string
	at   time.Time
}

// recentContact is how long after its last contact a node is taken for running.
const recentContact = 10 * time.Second

// recordCluster stores that a node at an address has named its cluster, if this node has none. From then on it forms none.
func (s *seenClusters) recordCluster(clusterID, from string) {
	if clusterID == "" || s.identity.joinedCluster() != "" {
		return
	}
	host, _, _ := net.SplitHostPort(from)
	if last := s.last.Load(); last != nil && time.Since(last.at) < recentContact {
		host = last.host // so that the reason in the log does not alternate between two nodes
	}
	s.last.Store(&clusterContact{host, time.Now()})
	if s.identity.recordCluster(clusterID) {
		s.log.Info("this node has seen a cluster: it forms no other beside it", "cluster", clusterID, "from", from)
	}
}

// recordPeerCluster is recordCluster for the peer port. The sender of a bootstrap call may name a cluster that does not exist yet.
func (s *seenClusters) recordPeerCluster(clusterID, from, call string) {
	if !strings.HasPrefix(call, bootstrapPrefix) {
		s.recordCluster(clusterID, from)
	}
}

// seenClusterAdvice says what an operator can do about a node that has seen a cluster.
const seenClusterAdvice = "To join that cluster, name a running node of it in --join. To form a new one, run 'muster cluster init --force'"

// describe says why this node waits after it has seen clusters.
func (s *seenClusters) describe(ids []string) error {
	found := "No node of it responds at the addresses in --join"
	if last := s.last.Load(); last != nil && time.Since(last.at) < recentContact {
		found = fmt.Sprintf("A node of it runs on %s, but none responds at the addresses in --join. This node may have got the address "+
			"of a former member", last.host)
	}
	return fmt.Errorf("this node has seen cluster %s and forms no other beside it. %s. %s",
		strings.Join(ids, " and "), found, seenClusterAdvice)
}

// errNotMember is why gossip ignores a node.
var errNotMember = errors.New("the node is not a member of this cluster")

// memberFilter keeps the gossip of a member to its own cluster. Otherwise two clusters that know one address of each other
// would merge their lists of nodes. Memberlist calls it with its lock held, so it must not call memberlist.
type memberFilter struct{ g *gossip }

// NotifyAlive refuses nodes of other clusters, nodes without a cluster, and what [gossip.acceptsHint] refuses. A node without
// a cluster accepts nodes of any cluster.
func (f memberFilter) NotifyAlive(node *memberlist.Node) error {
	m, own := decodeMeta(node), f.g.localMeta().ClusterID
	if err := f.checkCluster(node); err != nil {
		if node.Name != f.g.raftID { // After a recovery, the old nodes still spread the former cluster of this one.
			f.g.forget(node.Name) // It may be known from before it had a cluster.
		}
		return err
	}
	hint := gossipNode{nodeMeta: m, RaftID: node.Name, GossipAddr: node.Address()}
	valid := m.Name != "" && len(node.Meta) <= maxMeta && len(node.Name) <= maxMeta
	if node.Name == f.g.raftID || valid && (own == "" || m.ClusterID == own) && f.g.acceptsHint(hint) {
		return nil
	}
	return errNotMember
}

// NotifyMerge fails the exchange with a node that only knows members of other clusters. One of them is not enough for that:
// a new node that knows two clusters must be able to talk to both.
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
	m, own := decodeMeta(node), f.g.localMeta().ClusterID
	if m.ClusterID == "" || own == "" || m.ClusterID == own {
		return nil
	}
	if f.g.isNewCluster(m.ClusterID) {
		f.g.log.Warn("gossip has found a node of another cluster and ignores it: --join must name nodes of one cluster only",
			"node", m.Name, "address", node.Address(), "cluster", m.ClusterID, "own_cluster", own)
	}
	return fmt.Errorf("%w: it belongs to %s, not to %s", errNotMember, m.ClusterID, own)
}

// forget hides a node. It still counts for [maxMembers], because memberlist keeps it.
func (g *gossip) forget(raftID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n, ok := g.known[raftID]; ok {
		n.hidden, n.leftAt = true, time.Now()
		g.known[raftID] = n
	}
}
