package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// Server is a node in the configuration of Raft.
type Server struct {
	RaftID   string `json:"raft_id"`
	Name     string `json:"name"`
	PeerAddr string `json:"peer"` // host:port

	// CommandVersion is the highest version of commands that the node supports, or 0 if it is unknown.
	CommandVersion int `json:"command_version,omitempty"`
}

// String returns the address of the server in the configuration of Raft: name/id/version@host:port.
//
// It has more than the network address, because all nodes agree on the configuration, and it survives a restart of all of
// them. The name identifies a node that is down. The Raft id is sent with each connection, because a node that lost its disk
// may listen at the address of the node that it was. The command version limits the commands that are used, even while the
// node is down.
func (s Server) String() string {
	name := s.Name + "/" + s.RaftID
	if s.CommandVersion > 0 {
		name += "/" + strconv.Itoa(s.CommandVersion)
	}
	return name + "@" + s.PeerAddr
}

func (s Server) address() raft.ServerAddress { return raft.ServerAddress(s.String()) }

func (s Server) receiver() peer.Address { return peer.Address{RaftID: s.RaftID, HostPort: s.PeerAddr} }

// validateName checks that a node's name can be part of a [Server] address.
func validateName(name string) error {
	if name == "" {
		return errors.New("the node's name is missing")
	}
	if strings.ContainsAny(name, "/@") {
		return fmt.Errorf("the node's name %q must not contain / or @", name)
	}
	return nil
}

// parseServer is the inverse of [Server.String]. It also accepts host:port alone.
func parseServer(address string) Server {
	at := strings.LastIndexByte(address, '@')
	if at < 0 {
		return Server{PeerAddr: address}
	}
	name, id, _ := strings.Cut(address[:at], "/")
	id, version, _ := strings.Cut(id, "/")
	commands, _ := strconv.Atoi(version)
	return Server{RaftID: id, Name: name, PeerAddr: address[at+1:], CommandVersion: commands}
}

func serverOf(s raft.Server) Server { return parseServer(string(s.Address)) }

func serverIn(servers []raft.Server, id raft.ServerID) (raft.Server, bool) {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
	if i < 0 {
		return raft.Server{}, false
	}
	return servers[i], true
}

// defaultAddressSettling is how long a node must have a new address before it is written into the configuration.
const defaultAddressSettling = 5 * time.Second

// addressChange is a new address, name or command version of a server.
type addressChange struct {
	to    Server
	since time.Time
}

// updateAddresses writes new addresses, names and command versions of the servers into the configuration. Running nodes
// reach a server at its new address without that, but a node that starts has only the configuration.
func (m *membership) updateAddresses(ctx context.Context) {
	changes := map[raft.ServerID]addressChange{}
	for concurrent.Sleep(ctx, checkInterval) {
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
	if !m.contactTracker.responds(s.ID) {
		return Server{}, false
	}
	last, _ := m.contactTracker.lastStatus(s.ID)
	to := Server{RaftID: string(s.ID), Name: last.Name, PeerAddr: last.PeerAddr, CommandVersion: last.CommandVersion}
	was := serverOf(s)
	if to.Name != was.Name && slices.ContainsFunc(serversNamed(servers, to.Name, s.ID), func(other raft.Server) bool {
		last, _ := m.contactTracker.lastStatus(other.ID)
		return !m.contactTracker.responds(other.ID) || last.Name == to.Name
	}) {
		to.Name = was.Name
	}
	return to, to != was
}
