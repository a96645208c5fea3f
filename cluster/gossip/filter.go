package gossip

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// Gossip is a hint, because a packet does not prove its sender. The configuration of Raft says who is a member, [admission] says
// where its peer port is, and the member itself says the rest when it is asked there. A message that says something else is refused.

const (
	// maxUnlisted limits the nodes in the gossip of a member that are not in its configuration. It needs them only to learn that
	// it was removed. A low limit keeps forged nodes from filling the gossip of a node that joins.
	maxUnlisted = 8

	// forgetAfter is how long a node that is gone and is no member counts for the limits. Memberlist keeps it about as long.
	forgetAfter = time.Minute
)

// acceptsHint reports whether gossip may accept a message about another node. It does not block.
func (g *gossip) acceptsHint(n gossipNode) bool {
	servers, hasLeader, started := g.admission.configuration()
	hasCluster := g.localMeta().ClusterID != ""
	if hasCluster && !started {
		return false // Gossip repeats its messages.
	}
	if s, isMember := serverIn(servers, raft.ServerID(n.RaftID)); isMember && hasCluster {
		return g.admission.acceptsAddress(serverOf(s), n.PeerAddr) && g.agrees(n)
	}
	// A node that has no leader, or has not received the configuration yet, may not know all members.
	_, isListed := serverIn(servers, raft.ServerID(g.raftID))
	if hasCluster && hasLeader && isListed || !g.hasRoom(n.RaftID, servers) {
		g.refusals.Add(1)
		return false
	}
	return true
}

// agrees reports whether a message agrees with the last response of its member. If not, [gossipRepairer] asks the member again.
func (g *gossip) agrees(n gossipNode) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	response, ok := g.confirmed[n.RaftID]
	if ok && reflect.DeepEqual(response, n) {
		return true
	}
	g.doubted[n.RaftID] = true
	concurrent.Notify(g.doubts)
	return !ok // Until the member responds, the message only serves as a sign of life.
}

// hasRoom reports whether gossip may have a node that is no member. The places of the members are reserved.
func (g *gossip) hasRoom(raftID string, servers []raft.Server) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.known[raftID]; ok {
		return true
	}
	others := slices.DeleteFunc(slices.Collect(maps.Keys(g.known)), func(id string) bool {
		_, isMember := serverIn(servers, raft.ServerID(id))
		return isMember
	})
	free := maxMembers - len(others)
	if len(servers) > 0 {
		free = min(maxUnlisted, maxMembers-len(servers)) - len(others)
	}
	for _, id := range others {
		if left := g.known[id].leftAt; free <= 0 && !left.IsZero() && time.Since(left) > forgetAfter {
			delete(g.known, id)
			free++
		}
	}
	return free > 0
}

// recordResponse records what a member has reported about itself at its peer port.
func (g *gossip) recordResponse(n gossipNode) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n.RaftID != g.raftID {
		g.confirmed[n.RaftID], g.known[n.RaftID] = n, n
	}
}

// confirmedNode returns what a node has last said about itself. Only this may be shown to clients.
func (g *gossip) confirmedNode(raftID string) (gossipNode, bool) {
	if raftID == g.raftID {
		return g.node(raftID)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	n, ok := g.confirmed[raftID]
	return n, ok
}

// takeDoubt reports whether a member must be asked: it has never responded, or a message has differed since the last call.
func (g *gossip) takeDoubt(raftID string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.confirmed[raftID]
	defer delete(g.doubted, raftID)
	return !ok || g.doubted[raftID]
}
