package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// udpInterval is how often a node pings the gossip ports of the members.
const udpInterval = 10 * time.Second

// logBlockedUDP logs which members respond at their peer port but not over UDP, whenever that
// changes. It returns when ctx ends.
func (m *Member) logBlockedUDP(ctx context.Context) {
	logged := ""
	for concurrent.Sleep(ctx, udpInterval) {
		var blocked []string
		for _, e := range sortedByName(m.otherMembers()) {
			if m.isUDPBlocked(ctx, e) {
				blocked = append(blocked, fmt.Sprintf("%s (%s)", e.CurrentName(), e.Status.GossipAddr))
			}
		}

		nodes := strings.Join(blocked, ", ")
		switch {
		case nodes == logged || ctx.Err() != nil:
		case nodes == "":
			m.config.Log.Info("UDP gossip connectivity restored to all running nodes")
		default:
			m.config.Log.Warn("nodes reachable over TCP but not UDP", "nodes", nodes,
				"hint", "a firewall may be blocking UDP on the gossip port, or the gossip keys may differ")
		}
		logged = nodes
	}
}

// isUDPBlocked reports whether a member responds at its peer port, but not to a ping of its gossip
// port over UDP.
func (m *Member) isUDPBlocked(ctx context.Context, e peer.Entry) bool {
	if !e.Responds() || m.Gossip.Probe("udp", e.RaftID, e.Status.GossipAddr) == nil {
		return false
	}
	// The ping also fails if the member has stopped since its last status, so ask it again.
	return m.Ask(ctx, e.RaftID).Responds()
}
