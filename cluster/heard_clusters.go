package cluster

import (
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"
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
