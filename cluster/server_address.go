package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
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
// may listen at the address of the node that it was. The command version limits the commands that are used, also while the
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
