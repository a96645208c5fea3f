package cluster

import (
	"context"
	"sync"

	"github.com/musterhq/muster/internal/pause"
)

// gossipRepairer joins the gossip of members that this node reaches at the peer port, but not by gossip. So gossip does not depend
// on [Config.Join], which may name only nodes that are gone.
type gossipRepairer struct {
	gossip    *gossip
	directory *directory
}

// run looks for all other members until ctx ends.
func (r *gossipRepairer) run(ctx context.Context) {
	for pause.For(ctx, checkInterval) {
		var repairs sync.WaitGroup
		for _, id := range r.directory.OtherNodes() {
			if !r.gossip.isAlive(id) {
				repairs.Go(func() { r.repair(ctx, id) })
			}
		}
		repairs.Wait()
	}
}

func (r *gossipRepairer) repair(ctx context.Context, raftID string) {
	// Only the member itself knows its gossip address, and it does not tell a copy of this node.
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	if st, err := r.directory.fetchStatus(ctx, raftID); err == nil && st.GossipAddr != "" {
		_ = r.gossip.join(st.GossipAddr) // A firewall may block it; see [directory.ProbeLinks].
	}
}
