package membership

import (
	"context"
	"reflect"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// AcceptsNode implements [gossip.Membership]. The configuration of Raft says who is a member, the [peer.Directory] says
// where its peer port is, and the member itself says the rest in its status. A message that says something else is
// refused. That does no harm if it is true, because gossip repeats its messages.
func (m *Manager) AcceptsNode(n peer.Info) bool {
	if m.gossip.Self().ClusterID == "" {
		return true
	}
	members := m.peers.Members()
	if member, ok := peer.FindMember(members, n.RaftID); ok {
		e := m.peers.Get(n.RaftID)
		return m.peers.AcceptsAddress(member, n.PeerAddr) && (e.RespondedAt.IsZero() || reflect.DeepEqual(e.Status.Info, n))
	}
	// A node that has no leader, or has not received the configuration yet, may not know all members.
	leader, _ := m.raft.Leader()
	_, isListed := peer.FindMember(members, m.RaftID())
	return m.peers.Started() && (leader == "" || !isListed)
}

// MemberIDs implements [gossip.Membership].
func (m *Manager) MemberIDs() (ids []string) {
	for _, member := range m.peers.Members() {
		ids = append(ids, member.RaftID)
	}
	return ids
}

// repairGossip joins the gossip of each member that responds, if gossip lacks it or differs from its status. So gossip
// does not depend on --join, which may name only nodes that are gone.
func (m *Manager) repairGossip(ctx context.Context) {
	for m.awaitStatuses(ctx) {
		concurrent.ForEach(m.peers.View().Filter(peer.Entry.Responds), func(e peer.Entry) {
			if e.RaftID != m.RaftID() && e.Status.GossipAddr != "" && !e.Status.Stopping {
				m.gossip.Repair(e.Status.Info)
			}
		})
	}
}
