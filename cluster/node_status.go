package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/diskspace"
)

// callStatus returns the [status] of a node.
const callStatus = "status"

type status struct {
	Name           string        `json:"name"`
	PeerAddr       string        `json:"peer"`
	GossipAddr     string        `json:"gossip"` // "" until gossip has started
	Meta           nodeMeta      `json:"meta"`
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
	st := status{
		Name: m.config.Name, PeerAddr: m.PeerAddr(), CommandVersion: m.config.CommandVersion, Replica: m.config.NonVoter,
		State: m.RaftState(), AppliedIndex: m.config.Machine.Applied(), LastIndex: m.raft.LastIndex(),
		LastTerm: workaround.LastTerm(m.raft.Raft), Run: m.config.Run, Disk: m.config.Disk(), Term: m.Term(),
		GossipAddr: m.GossipAddr(), Meta: m.gossip.localMeta(),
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
		st.Unreachable = m.contactTracker.unreachable()
	} else {
		st.LastContact = time.Since(cmp.Or(m.raft.LastContact(), m.started))
	}
	return st
}

func (m *Member) handleStatus(context.Context, []byte) ([]byte, error) {
	return json.Marshal(m.status())
}

// fetchStatus asks a node for its status, and records what the node says about itself.
func (d *directory) fetchStatus(ctx context.Context, raftID string) (st status, err error) {
	err = d.callJSON(ctx, raftID, callStatus, nil, &st)
	if err == nil {
		d.gossip.recordResponse(gossipNode{nodeMeta: st.Meta, RaftID: raftID, GossipAddr: st.GossipAddr})
	}
	return st, err
}

// fetchStatuses asks servers for their status. Those that do not respond before ctx ends are missing in the result.
func (d *directory) fetchStatuses(ctx context.Context, servers []raft.Server) map[raft.ServerID]status {
	ids := make([]raft.ServerID, len(servers))
	for i, s := range servers {
		ids[i] = s.ID
	}
	return concurrent.AskAll(ids, func(id raft.ServerID) (status, error) { return d.fetchStatus(ctx, string(id)) })
}

// nodesTimeout is how long [Member.Nodes] waits for the status of a node.
const nodesTimeout = 500 * time.Millisecond

// Nodes returns the nodes of the cluster, sorted by name, without their health and elections. It asks each for its status.
// Several nodes may have the same name.
func (m *Member) Nodes(ctx context.Context) []api.Node {
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	servers := m.raft.servers()
	statuses := m.directory.fetchStatuses(ctx, servers)
	leader, _ := m.Leader()
	unreachable := statuses[raft.ServerID(leader)].Unreachable

	nodes := make([]api.Node, len(servers))
	for i, s := range servers {
		n := m.directory.describe(s)
		if st, ok := statuses[s.ID]; ok {
			n.ID, n.State, n.StartedAt = st.Name, st.State, st.Run.StartedAt
			n.AppliedIndex, n.StateHash, n.StateHashIndex = st.AppliedIndex, st.StateHash.Hash, st.StateHash.Index
			n.DiskFree, n.DiskSize, n.DiskReserve = st.Disk.Free, st.Disk.Total, st.Disk.Reserve
			n.LastContact = new(registry.Duration(st.LastContact)) // since the node's last contact with the leader
		} else if elapsed, ok := unreachable[s.ID]; ok {
			n.LastContact = new(registry.Duration(elapsed)) // since the leader's last contact with the node
		}
		nodes[i] = n
	}
	slices.SortFunc(nodes, compareNodes)
	return nodes
}

// Members is like [Member.Nodes], but asks no node. Only the leader has a known state.
func (m *Member) Members() (nodes []api.Node) {
	leader, _ := m.Leader()
	for _, s := range m.raft.servers() {
		n := m.directory.describe(s)
		if n.RaftID == leader {
			n.State = api.StateLeader
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, compareNodes)
	return nodes
}

func compareNodes(a, b api.Node) int {
	return cmp.Or(strings.Compare(a.ID, b.ID), strings.Compare(a.RaftID, b.RaftID))
}

// describe returns what Raft and gossip know of a server, and what it has said about itself.
func (d *directory) describe(s raft.Server) api.Node {
	at, _ := d.lookup(string(s.ID))
	node := api.Node{RaftID: string(s.ID), ID: at.Name, Peer: at.PeerAddr, Role: "nonvoter", State: api.StateUnknown, GossipState: "dead"}
	if s.Suffrage == raft.Voter {
		node.Role = "voter"
	}
	if n, ok := d.gossip.confirmedNode(node.RaftID); ok {
		node.HTTP, node.Gossip = n.url(), n.GossipAddr
		node.Zone, node.Datacenter, node.Version, node.Meta = n.Zone, n.DC, n.Version, n.Extra
	}
	if d.gossip.isAlive(node.RaftID) {
		node.GossipState = "alive"
	}
	return node
}

// findNode finds a node by the name that [Member.Nodes] shows or by its Raft id. Names are compared here and not on the leader,
// so that a command acts on the node that this member shows. If no node matches, the result has the argument as its Raft id,
// because the leader may know more nodes.
func (m *Member) findNode(ctx context.Context, node string) (found api.Node, err error) {
	found = api.Node{ID: node, RaftID: node}
	var ids []string
	for _, n := range m.Nodes(ctx) {
		if n.ID == node || n.RaftID == node {
			found = n
			ids = append(ids, fmt.Sprintf("%s (%s)", n.RaftID, n.Peer))
		}
	}
	if len(ids) > 1 {
		return api.Node{}, fmt.Errorf("%w: %q stands for %d nodes; use the Raft id of one of them: %s",
			fault.ErrConflict, node, len(ids), strings.Join(ids, ", "))
	}
	return found, nil
}

func unknownNodeError(node string) error {
	return fmt.Errorf("%w: the cluster has no node %q", fault.ErrNodeNotFound, node)
}
