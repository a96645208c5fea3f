package membership

import (
	"fmt"
	"net"
	"strings"
	"time"
)

// clusterContact is a member of a cluster that has contacted this node while this node had no
// cluster.
type clusterContact struct {
	host string
	at   time.Time
}

// recentContact is how long after its last contact a node is assumed to be still running.
const recentContact = 10 * time.Second

// RecordCluster stores that the node at an address has named its cluster, if this node has no
// cluster. From then on this node forms no new cluster, because it may be a member of the named one
// that has lost its disk.
func (id *Identity) RecordCluster(clusterID, from string) {
	if clusterID == "" || id.JoinedCluster() != "" {
		return
	}
	host, _, _ := net.SplitHostPort(from)
	if last := id.lastSeen.Load(); last != nil && time.Since(last.at) < recentContact {
		// Keep the earlier host, so that the reason in the log does not alternate between two
		// nodes.
		host = last.host
	}
	id.lastSeen.Store(&clusterContact{host: host, at: time.Now()})
	if id.storeSeen(clusterID) {
		id.log.Info("detected an existing cluster; automatic bootstrap is disabled", "cluster", clusterID, "from", from)
	}
}

// RecordPeerCluster is RecordCluster for the peer port.
// It ignores bootstrap calls, because their sender may name a cluster that does not exist yet.
func (id *Identity) RecordPeerCluster(clusterID, from, call string) {
	if !strings.HasPrefix(call, bootstrapPrefix) {
		id.RecordCluster(clusterID, from)
	}
}

// seenClusterAdvice says what an operator can do about a node that has seen a cluster.
const seenClusterAdvice = "To join that cluster, add one of its running nodes to the join setting. " +
	"To bootstrap a new cluster anyway, see 'muster help cluster init'"

// describeSeen says why this node waits after it has seen clusters.
func (id *Identity) describeSeen(ids []string) error {
	found := "No member of that cluster is responding at the join addresses"
	if last := id.lastSeen.Load(); last != nil && time.Since(last.at) < recentContact {
		found = fmt.Sprintf("That cluster cannot be reached through the join addresses, "+
			"but a member running on %s recently contacted this node. "+
			"This node may be reusing an address from that cluster", last.host)
	}
	return fmt.Errorf("this node previously discovered cluster %s and will not bootstrap a new cluster. %s. %s",
		strings.Join(ids, " and "), found, seenClusterAdvice)
}
