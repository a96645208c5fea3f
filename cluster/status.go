package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store/diskspace"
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

// servers returns the servers of the latest configuration, committed or not.
func (m *Member) servers() []raft.Server {
	future := m.raft.GetConfiguration() // does not block
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// lockServers blocks other changes of the configuration until [Member.unlockServers]. Hold the lock from the decision
// for a change until its commit. Otherwise a promotion could add a server again that was just removed.
//
// Raft can make a change conditional on the index of the configuration, but GetConfiguration of v1.8.0 always returns the
// index 0, which disables the condition.
func (m *Member) lockServers(ctx context.Context) error {
	select {
	case m.changingServers <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: the members of the cluster are being changed; try again", fault.ErrConflict)
	}
}

func (m *Member) unlockServers() { <-m.changingServers }

func (m *Member) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(m.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// NodeNames returns the current names of all nodes by Raft id, read replicas included. Nodes with the same name have their
// Raft ids instead.
func (m *Member) NodeNames() map[string]string {
	names, count := map[string]string{m.RaftID(): m.config.Name}, map[string]int{}
	for _, s := range m.servers() {
		names[string(s.ID)] = m.nameOf(string(s.ID))
	}
	for _, name := range names {
		count[name]++
	}
	for id, name := range names {
		if count[name] > 1 {
			names[id] = id
		}
	}
	return names
}

// Voters returns the Raft ids of all voters.
func (m *Member) Voters() []string {
	voters := m.voters()
	ids := make([]string, len(voters))
	for i, v := range voters {
		ids[i] = string(v.ID)
	}
	return ids
}

// SupportedCommands returns the highest command version that all nodes support, including nodes that are down. A node that
// can't read a command has to stop.
//
// During a rolling upgrade, it rises some seconds after the last node was upgraded. It falls immediately if a node comes
// back with an older version.
func (m *Member) SupportedCommands() int {
	version := m.config.CommandVersion
	for _, s := range m.servers() {
		supported := serverOf(s).CommandVersion
		if last, ok := m.contact.lastStatus(s.ID); ok {
			supported = min(supported, last.CommandVersion)
		}
		version = min(version, supported)
	}
	return version
}

// addressProvider gives Raft the current addresses of the servers. Gossip follows a node that comes back at another address.
type addressProvider struct{ member *Member }

// ServerAddr returns an error if gossip does not know the server. Raft uses the address in its configuration then.
func (p addressProvider) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	n, ok := p.member.gossip.node(string(id))
	if !ok {
		return "", fmt.Errorf("gossip does not know node %s", id)
	}
	return Server{RaftID: string(id), Name: n.Name, PeerAddr: n.PeerAddr}.address(), nil
}

// peerAddress returns the address of a node for [peers.call].
func (m *Member) peerAddress(raftID string) (string, error) {
	if address, err := (addressProvider{m}).ServerAddr(raft.ServerID(raftID)); err == nil {
		return string(address), nil
	}
	if s, ok := serverIn(m.servers(), raft.ServerID(raftID)); ok {
		return string(s.Address), nil
	}
	return "", fmt.Errorf("node %s is unknown", raftID)
}

// nameOf returns the name of a node, or its Raft id if the name is unknown.
func (m *Member) nameOf(raftID string) string {
	if raftID == m.RaftID() {
		return m.config.Name
	}
	if n, ok := m.gossip.node(raftID); ok {
		return n.Name
	}
	s, _ := serverIn(m.servers(), raft.ServerID(raftID))
	return cmp.Or(serverOf(s).Name, raftID)
}

// LeaderHTTP returns the address of the leader's API, or "" if it is unknown. This node may not be able to reach it.
func (m *Member) LeaderHTTP() string {
	to, _ := m.route()
	if to.leader == m.RaftID() {
		return m.config.AdvertiseHTTP
	}
	n, _ := m.gossip.node(to.leader)
	return n.HTTPAddr
}

// LeaderName returns the name of the leader, or "" if it is unknown. This node may not be able to reach it.
func (m *Member) LeaderName() string {
	to, _ := m.route()
	if to.leader == "" {
		return ""
	}
	return m.nameOf(to.leader)
}

// callStatus returns the [status] of a node.
const callStatus = "status"

type status struct {
	Name           string        `json:"name"`
	PeerAddr       string        `json:"peer"`
	CommandVersion int           `json:"command_version,omitempty"`
	Replica        bool          `json:"replica,omitempty"` // the node must not become a voter
	State          string        `json:"state"`
	AppliedIndex   uint64        `json:"applied"`
	LastIndex      uint64        `json:"last_index"`   // of the log
	LastTerm       uint64        `json:"last_term"`    // of the entry at LastIndex
	LastContact    time.Duration `json:"last_contact"` // since the leader's last message, or else since the start
	Run            Run           `json:"run"`

	Disk diskspace.Usage `json:"disk"`

	Term     uint64     `json:"term"`
	Leader   string     `json:"leader,omitempty"`    // Raft id of the leader, if this node follows it and reaches it directly
	NoWrites *peerError `json:"no_writes,omitempty"` // the [Member.WriteError] of this node

	StateHash StateHash `json:"state_hash"`

	// Unreachable has the servers that the leader can't reach, and since when. Only the leader sets it.
	Unreachable map[raft.ServerID]time.Duration `json:"unreachable,omitempty"`
}

// StateHash is the hash of a node's state at an index.
type StateHash struct {
	Index uint64 `json:"index"`
	Hash  string `json:"hash"`
}

// stateLeader is the [Member.State] of a leader.
const stateLeader = "leader"

// State returns this node's role in Raft: leader, follower, candidate or shutdown.
func (m *Member) State() string { return strings.ToLower(m.raft.State().String()) }

func (m *Member) status() status {
	lastTerm, _ := strconv.ParseUint(m.raft.Stats()["last_log_term"], 10, 64) // Raft has no method for it.
	st := status{
		Name: m.config.Name, PeerAddr: m.PeerAddr(), CommandVersion: m.config.CommandVersion, Replica: m.config.NonVoter,
		State: m.State(), AppliedIndex: m.config.Machine.Applied(), LastIndex: m.raft.LastIndex(), LastTerm: lastTerm,
		Run: m.config.Run, Disk: m.config.Disk(), Term: m.Term(),
	}
	if m.config.StateHash != nil {
		st.StateHash = m.config.StateHash()
	}
	if err := m.WriteError(); err != nil {
		st.NoWrites = new(newPeerError(err))
	}
	leader, _ := m.Leader()
	if to, _ := m.route(); to == (route{leader: leader}) {
		st.Leader = leader
	}
	if m.IsLeader() {
		st.Unreachable = m.unreachable()
	} else {
		st.LastContact = time.Since(cmp.Or(m.raft.LastContact(), m.started))
	}
	return st
}

func (m *Member) handleStatus(context.Context, []byte) ([]byte, error) {
	return json.Marshal(m.status())
}

func (m *Member) fetchStatus(ctx context.Context, raftID string) (st status, err error) {
	if raftID == m.RaftID() {
		return m.status(), nil
	}
	answer, err := m.Call(ctx, raftID, callStatus, nil)
	if err != nil {
		return st, err
	}
	return st, json.Unmarshal(answer, &st)
}

// fetchStatuses asks servers for their status. Those that do not answer before ctx ends are missing in the result.
func (m *Member) fetchStatuses(ctx context.Context, servers []raft.Server) map[raft.ServerID]status {
	statuses := make(map[raft.ServerID]status, len(servers))
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, s := range servers {
		calls.Go(func() {
			st, err := m.fetchStatus(ctx, string(s.ID))
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			statuses[s.ID] = st
		})
	}
	calls.Wait()
	return statuses
}

// nodesTimeout is how long [Member.Nodes] waits for the status of a node.
const nodesTimeout = 500 * time.Millisecond

// Node is a node of the cluster as this member sees it.
type Node struct {
	RaftID      string
	Name        string
	HTTPAddr    string
	PeerAddr    string
	GossipAddr  string
	Zone        string
	Datacenter  string
	Version     string
	Meta        map[string]string
	Voter       bool
	GossipState string // alive or dead

	// The node's own status. The values are zero if the node does not answer.
	State        string // leader, follower or candidate
	AppliedIndex uint64
	StateHash    StateHash
	StartedAt    time.Time
	Disk         diskspace.Usage

	// LastContact is the time since the node heard from the leader. If the node does not answer, it is the time since the
	// leader heard from the node. Nil if it is unknown.
	LastContact *time.Duration
}

// Nodes returns the nodes of the cluster, sorted by name. It asks each for its status. Several nodes may have the same name.
func (m *Member) Nodes(ctx context.Context) []Node {
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	servers := m.servers()
	statuses := m.fetchStatuses(ctx, servers)
	leader, _ := m.Leader()
	unreachable := statuses[raft.ServerID(leader)].Unreachable
	nodes := make([]Node, len(servers))
	for i, s := range servers {
		nodes[i] = m.describe(s)
		if st, ok := statuses[s.ID]; ok {
			nodes[i].Name, nodes[i].State, nodes[i].StateHash = st.Name, st.State, st.StateHash
			nodes[i].AppliedIndex, nodes[i].LastContact = st.AppliedIndex, &st.LastContact
			nodes[i].StartedAt, nodes[i].Disk = st.Run.StartedAt, st.Disk
		} else if silent, ok := unreachable[s.ID]; ok {
			nodes[i].LastContact = &silent
		}
	}
	slices.SortFunc(nodes, func(a, b Node) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.RaftID, b.RaftID))
	})
	return nodes
}

// describe returns what Raft and gossip know of a server.
func (m *Member) describe(s raft.Server) Node {
	at := serverOf(s)
	node := Node{RaftID: string(s.ID), Name: at.Name, PeerAddr: at.PeerAddr, Voter: s.Suffrage == raft.Voter}
	node.GossipState = "dead"
	if n, ok := m.gossip.node(string(s.ID)); ok {
		node.Name, node.HTTPAddr, node.PeerAddr, node.GossipAddr = n.Name, n.HTTPAddr, n.PeerAddr, n.GossipAddr
		node.Zone, node.Datacenter, node.Version, node.Meta = n.Zone, n.DC, n.Version, n.Extra
	}
	if m.gossip.isAlive(string(s.ID)) {
		node.GossipState = "alive"
	}
	return node
}
