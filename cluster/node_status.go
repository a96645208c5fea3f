package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/store/diskspace"
)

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

	Term     uint64             `json:"term"`
	Leader   string             `json:"leader,omitempty"`    // Raft id of the leader, if this node follows it and reaches it directly
	NoWrites *peer.EncodedError `json:"no_writes,omitempty"` // the [Member.WriteError] of this node

	StateHash StateHash `json:"state_hash"`

	// Unreachable has the servers that the leader can't reach, and since when. Only the leader sets it.
	Unreachable map[raft.ServerID]time.Duration `json:"unreachable,omitempty"`
}

// StateHash is the hash of a node's state at an index.
type StateHash struct {
	Index uint64 `json:"index"`
	Hash  string `json:"hash"`
}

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
		st.NoWrites = new(peer.EncodeError(err))
	}
	leader, _ := m.Leader()
	if to, _ := m.leadership.route(); to == (route{leader: leader}) {
		st.Leader = leader
	}
	if m.IsLeader() {
		st.Unreachable = m.contacts.unreachable()
	} else {
		st.LastContact = time.Since(cmp.Or(m.raft.LastContact(), m.started))
	}
	return st
}

func (m *Member) handleStatus(context.Context, []byte) ([]byte, error) {
	return json.Marshal(m.status())
}

func (d *directory) fetchStatus(ctx context.Context, raftID string) (st status, err error) {
	answer, err := d.callAny(ctx, raftID, callStatus, nil)
	if err != nil {
		return st, err
	}
	return st, json.Unmarshal(answer, &st)
}

// fetchStatuses asks servers for their status. Those that do not answer before ctx ends are missing in the result.
func (d *directory) fetchStatuses(ctx context.Context, servers []raft.Server) map[raft.ServerID]status {
	ids := make([]raft.ServerID, len(servers))
	for i, s := range servers {
		ids[i] = s.ID
	}
	return askAll(ids, func(id raft.ServerID) (status, error) { return d.fetchStatus(ctx, string(id)) })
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
	servers := m.raft.servers()
	statuses := m.directory.fetchStatuses(ctx, servers)
	leader, _ := m.Leader()
	unreachable := statuses[raft.ServerID(leader)].Unreachable
	nodes := make([]Node, len(servers))
	for i, s := range servers {
		nodes[i] = m.directory.describe(s)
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
func (d *directory) describe(s raft.Server) Node {
	at := serverOf(s)
	node := Node{RaftID: string(s.ID), Name: at.Name, PeerAddr: at.PeerAddr, Voter: s.Suffrage == raft.Voter}
	node.GossipState = "dead"
	if n, ok := d.gossip.node(string(s.ID)); ok {
		node.Name, node.HTTPAddr, node.PeerAddr, node.GossipAddr = n.Name, n.HTTPAddr, n.PeerAddr, n.GossipAddr
		node.Zone, node.Datacenter, node.Version, node.Meta = n.Zone, n.DC, n.Version, n.Extra
	}
	if d.gossip.isAlive(string(s.ID)) {
		node.GossipState = "alive"
	}
	return node
}
