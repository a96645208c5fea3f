package membership

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// gossipRepairer asks a member for its status if gossip lacks it or differs from its last response, and joins its gossip. So
// gossip does not depend on [Config.Join], which may name only nodes that are gone.
type gossipRepairer struct {
	gossip     *gossip
	leadership *leadership
	directory  *directory
}

// minRepairInterval limits the calls that forged messages can cause.
const minRepairInterval = 100 * time.Millisecond

// run looks for all other members until ctx ends.
func (r *gossipRepairer) run(ctx context.Context) {
	for {
		_, leaderChanged := r.leadership.route()
		var repairs sync.WaitGroup
		for _, id := range r.directory.OtherNodes() {
			if r.gossip.takeDoubt(id) || !r.gossip.isAlive(id) {
				repairs.Go(func() { r.repair(ctx, id) })
			}
		}
		repairs.Wait()
		if !concurrent.Sleep(ctx, minRepairInterval) {
			return
		}
		select {
		case <-r.gossip.doubts:
		case <-leaderChanged:
		case <-time.After(checkInterval - minRepairInterval):
		case <-ctx.Done():
		}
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
