package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/pause"
)

// defaultAddressSettling is how long a node must have a new address before it is written into the configuration.
const defaultAddressSettling = 5 * time.Second

// addressChange is a new address, name or command version of a server.
type addressChange struct {
	to    Server
	since time.Time
}

// updateAddresses writes new addresses, names and command versions of the servers into the configuration. Gossip is enough
// to reach a server at a new address, but a node that starts may not have gossip yet.
func (m *membership) updateAddresses(ctx context.Context) {
	changes := map[raft.ServerID]addressChange{}
	for pause.For(ctx, checkInterval) {
		m.updateAddress(ctx, changes)
	}
}

// updateAddress writes one change that has been stable for long enough.
func (m *membership) updateAddress(ctx context.Context, changes map[raft.ServerID]addressChange) {
	if m.lockServers(ctx) != nil {
		return
	}
	defer m.unlockServers()
	servers := m.raft.servers()
	for _, s := range servers {
		to, ok := m.newAddress(servers, s)
		if !ok {
			delete(changes, s.ID)
			continue
		}
		if changes[s.ID].to != to {
			changes[s.ID] = addressChange{to, time.Now()}
		}
		if time.Since(changes[s.ID].since) < m.addressSettling {
			continue
		}
		// For a voter, AddNonvoter only changes the address.
		if err := m.raft.await(ctx, m.raft.AddNonvoter(s.ID, to.address(), 0, enqueueTimeout)); err != nil {
			m.log.Debug("the new address of a node could not be stored yet", "node", to.Name, "error", err)
			return
		}
		m.log.Info("a node has a new address, name or command version", "raft_id", s.ID, "was", s.Address, "is", to)
		return
	}
}

// newAddress returns the current address of a server, if it differs from the configuration. It keeps the old name while the new
// one belongs to another server, unless that server has a new name as well, for example because two nodes swap their names.
func (m *membership) newAddress(servers []raft.Server, s raft.Server) (Server, bool) {
	if !m.contacts.answers(s.ID) {
		return Server{}, false
	}
	last, _ := m.contacts.lastStatus(s.ID)
	to := Server{RaftID: string(s.ID), Name: last.Name, PeerAddr: last.PeerAddr, CommandVersion: last.CommandVersion}
	was := serverOf(s)
	if to.Name != was.Name && slices.ContainsFunc(serversNamed(servers, to.Name, s.ID), func(other raft.Server) bool {
		last, _ := m.contacts.lastStatus(other.ID)
		return !m.contacts.answers(other.ID) || last.Name == to.Name
	}) {
		to.Name = was.Name
	}
	return to, to != was
}
