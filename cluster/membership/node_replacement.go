package membership

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store"
)

// replaceAfter is how long a node must be unreachable before another node can take its name or its vote.
const replaceAfter = 10 * time.Second

// A node that lost its disk comes back with the same name and a new Raft id. It joins as a new server beside the old one. When
// it has its vote, the old server is removed. Nothing must be stored for that, because the configuration has the names. There,
// only a new server can have the name of another one that is gone; see [membership.newAddress].

// serversNamed returns the servers with a name, except one, in the order in which they joined.
func serversNamed(servers []raft.Server, name string, except raft.ServerID) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		return s.ID == except || name == "" || serverOf(s).Name != name
	})
}

// nameHolder returns a reachable server that has the name of a node that wants to join, or had it until a moment ago.
func (m *membership) nameHolder(name, newID string) (raft.Server, bool) {
	for _, s := range m.raft.servers() {
		if string(s.ID) == newID || name != serverOf(s).Name && name != m.directory.nameOf(string(s.ID)) {
			continue
		}
		if elapsed, _ := m.contactTracker.sinceContact(s.ID); elapsed < replaceAfter || m.gossip.isAlive(string(s.ID)) {
			return s, true
		}
	}
	return raft.Server{}, false
}

// nameTaken reports whether another reachable server has the name of a nonvoter. Two voters must not have the same name. Of
// two nonvoters, the one that joined first can get a vote.
func (m *membership) nameTaken(servers []raft.Server, id raft.ServerID) bool {
	own := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
	return own < 0 || slices.ContainsFunc(serversNamed(servers, serverOf(servers[own]).Name, id), func(s raft.Server) bool {
		elapsed, ever := m.contactTracker.sinceContact(s.ID)
		first := slices.Index(servers, s) < own
		return ever && elapsed < replaceAfter && (s.Suffrage == raft.Voter || first)
	})
}

// isReplaced reports whether an unreachable server without a vote was replaced: a voter or a read replica with the same name responds.
func (m *membership) isReplaced(s raft.Server) bool {
	elapsed, _ := m.contactTracker.sinceContact(s.ID)
	if s.Suffrage == raft.Voter || elapsed < replaceAfter {
		return false
	}
	return slices.ContainsFunc(serversNamed(m.raft.servers(), serverOf(s).Name, s.ID), func(other raft.Server) bool {
		last, _ := m.contactTracker.lastStatus(other.ID)
		return m.contactTracker.responds(other.ID) && (other.Suffrage == raft.Voter || last.Replica)
	})
}

// removeReplaced removes a server, if it still counts as replaced.
func (m *membership) removeReplaced(ctx context.Context, id raft.ServerID) {
	if m.lockServers(ctx) != nil {
		return
	}
	defer m.unlockServers()
	servers := m.raft.servers()
	s, ok := serverIn(servers, id)
	if !ok || !m.isReplaced(s) {
		return
	}
	m.removals.add(id, store.CauseAutomatic, "another node has its name")
	log := m.log.With("node", serverOf(s).Name, "raft_id", id)
	if err := m.removeServer(ctx, id); err != nil {
		log.Warn("a node that was replaced could not be removed yet", "error", err)
		return
	}
	log.Info("an unreachable node without a vote was removed, because another node has its name")
}
