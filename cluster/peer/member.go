package peer

import (
	"strconv"
	"strings"

	"github.com/hashicorp/raft"
)

// MaxMembers limits the members of a cluster, and the nodes in gossip.
const MaxMembers = 64

// Member is a node in the configuration of Raft.
type Member struct {
	RaftID   string `json:"raft_id"`
	Name     string `json:"name"`
	PeerAddr string `json:"peer"` // host:port
	Voter    bool   `json:"-"`

	// CommandVersion is the highest version of commands that the node supports, or 0 if it is
	// unknown.
	CommandVersion int `json:"command_version,omitempty"`
}

// RaftAddress returns the address of the member in the configuration of Raft:
// name/id/version@host:port.
//
// The address carries more than host and port, because all nodes agree on the configuration, and
// the configuration survives a restart of all nodes. The name identifies a node that is down. The
// Raft id is sent with each connection, because a node that lost its disk may listen at its old
// address with a new Raft id. The command version limits the commands that the cluster uses, even
// while the node is down.
func (m Member) RaftAddress() raft.ServerAddress {
	return raft.ServerAddress(m.Name + "/" + m.RaftID + "/" + strconv.Itoa(m.CommandVersion) + "@" + m.PeerAddr)
}

// ParseMember is the inverse of [Member.RaftAddress]. It also accepts host:port alone.
func ParseMember(address raft.ServerAddress) Member {
	node, hostPort, ok := strings.Cut(string(address), "@")
	if !ok {
		return Member{PeerAddr: string(address)}
	}
	name, id, _ := strings.Cut(node, "/")
	id, version, _ := strings.Cut(id, "/")
	commands, _ := strconv.Atoi(version)
	return Member{RaftID: id, Name: name, PeerAddr: hostPort, CommandVersion: commands}
}

// MembersOf returns the members in a configuration, in the order in which they have joined.
func MembersOf(c raft.Configuration) []Member {
	members := make([]Member, len(c.Servers))
	for i, s := range c.Servers {
		members[i] = ParseMember(s.Address)
		members[i].RaftID = string(s.ID)
		members[i].Voter = s.Suffrage == raft.Voter
	}
	return members
}

// FindMember returns the member with a Raft id.
func FindMember(members []Member, raftID string) (Member, bool) {
	for _, m := range members {
		if m.RaftID == raftID {
			return m, true
		}
	}
	return Member{}, false
}

func (m Member) address() Address { return Address{RaftID: m.RaftID, HostPort: m.PeerAddr} }
