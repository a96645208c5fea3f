package membership

import (
	"context"
	"reflect"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// AcceptsNode implements [gossip.Membership]. The configuration of Raft says who is a member, the
// [peer.Directory] says where its peer port is, and the member itself says the rest in its status.
// A message that contradicts these sources is refused. Refusing a true message does no harm,
// because gossip repeats its messages.
func (m *Manager) AcceptsNode(n peer.Info) bool {
	if m.gossip.Self().ClusterID == "" {
		return true
	}
	members := m.peers.Members()
	if member, ok := peer.FindMember(members, n.RaftID); ok {
		entry := m.peers.Get(n.RaftID)
		if !m.peers.AcceptsAddress(member, n.PeerAddr) {
			return false
		}
		return entry.RespondedAt.IsZero() || reflect.DeepEqual(entry.Status.Info, n)
	}

	// A node that has no leader, or has not received the configuration yet, may not know all
	// members.
	leader, _ := m.raft.Leader()
	_, isListed := peer.FindMember(members, m.RaftID())
	mayLackMembers := leader == "" || !isListed
	return m.peers.Started() && mayLackMembers
}

// MemberIDs implements [gossip.Membership].
func (m *Manager) MemberIDs() (ids []string) {
	for _, member := range m.peers.Members() {
		ids = append(ids, member.RaftID)
	}
	return ids
}

// repairGossip contacts the gossip port of each member that responds to status requests, if gossip
// lacks that member or contradicts its status. So gossip does not depend on --join, which may name
// only nodes that are gone.
func (m *Manager) repairGossip(ctx context.Context) {
	for m.awaitStatuses(ctx) {
		concurrent.ForEach(m.peers.View().Filter(peer.Entry.Responds), func(e peer.Entry) {
			runsGossip := e.Status.GossipAddr != "" && !e.Status.Stopping
			if e.RaftID != m.RaftID() && runsGossip {
				m.gossip.Repair(e.Status.Info)
			}
		})
	}
}
