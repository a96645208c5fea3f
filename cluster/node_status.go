package cluster

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/registry"
)

const (
	// statusTimeout is how long a member may take to report its status, with a Raft multiplier of 1.
	statusTimeout = time.Second

	// describeTimeout is how long [Member.Describe] waits for the statuses.
	describeTimeout = 500 * time.Millisecond
)

// status returns what this node reports about itself.
func (m *Member) status() peer.Status {
	s := peer.Status{
		Info: m.Gossip.Self(), RaftStatus: m.Status(), TLS: m.config.TLS.Status(),
		StartedAt: m.started, Stopping: m.stopping.Load(), AwaitsVote: m.VoteError() != nil,
	}
	if err := cmp.Or(m.Removed(), m.config.TLS.Err(), m.Problem()); err != nil {
		s.Problem = err.Error()
	}
	if m.config.StateHash != nil {
		s.StateHash, s.StateHashIndex = m.config.StateHash()
	}
	return s
}

// Describe asks all members for their status, and describes the cluster, without Writes and StateCheck. It takes up to
// 500 ms. The nodes are sorted by name, and several may have the same one.
func (m *Member) Describe(ctx context.Context) api.Cluster {
	view := m.Refresh(ctx, describeTimeout)
	c := api.Cluster{
		ID: m.ClusterID(), Term: m.Term(), CommitIndex: m.config.Raft.Machine.Applied(), Nodes: []api.Node{},
		FailureTolerance: view.FailureTolerance(), Elections: m.Elections(), LeaderSince: m.LeaderSince().UTC(),
	}
	if leader := m.KnownLeader(); leader != "" {
		c.Leader = m.NameOf(leader)
		if e := m.Get(leader); e.Leads() {
			c.LeaderSince = e.Status.LeaderSince
		}
	}
	health, elections := view.Health(), map[string]int{}
	for _, event := range m.Events() {
		if event.Type == api.EventElected {
			elections[event.RaftID]++
		}
	}
	for _, e := range sortedByName(view) {
		n, s := m.describe(e), e.Status
		n.Health, n.Problem, n.Elections, n.TLS = health[e.RaftID].State, health[e.RaftID].Problem, elections[e.RaftID], s.TLS
		if e.Responds() {
			n.State, n.StartedAt, n.LastContact = s.State, s.StartedAt, new(registry.Duration(s.LastContact))
			n.AppliedIndex, n.StateHash, n.StateHashIndex = s.AppliedIndex, s.StateHash, s.StateHashIndex
			n.DiskFree, n.DiskSize, n.DiskReserve = s.Disk.Free, s.Disk.Total, s.Disk.Reserve
		} else if !e.RespondedAt.IsZero() {
			n.HealthSince, n.LastContact = e.RespondedAt.UTC(), new(registry.Duration(time.Since(e.RespondedAt)))
		}
		c.Nodes = append(c.Nodes, n)
		c.CommitIndex = max(c.CommitIndex, n.AppliedIndex) // What any node has applied is committed.
	}
	return c
}

// Nodes is like the nodes of [Member.Describe], but asks no node, and has only what rarely changes. Only the leader has
// a known state, and the health only says whether a node runs, like that of an agent in Consul.
func (m *Member) Nodes() (nodes []api.Node) {
	leader, _ := m.Leader()
	for _, e := range sortedByName(m.View()) {
		n := m.describe(e)
		if n.RaftID == leader {
			n.State = api.StateLeader
		}
		switch {
		case e.Status.Stopping:
			n.Health = api.NodeStopped
		case e.Unreachable():
			n.Health = api.NodeUnreachable
		default:
			n.Health = api.NodeHealthy
		}
		nodes = append(nodes, n)
	}
	return nodes
}

func sortedByName(view peer.View) peer.View {
	return slices.SortedFunc(slices.Values(view), func(a, b peer.Entry) int {
		return cmp.Or(strings.Compare(a.CurrentName(), b.CurrentName()), strings.Compare(a.RaftID, b.RaftID))
	})
}

// describe returns the role and the addresses of a member, and how it has described itself.
func (m *Member) describe(e peer.Entry) api.Node {
	info := m.infoOf(e.RaftID)
	node := api.Node{
		RaftID: e.RaftID, ID: cmp.Or(info.Name, e.Name), Role: "nonvoter", State: api.StateUnknown, GossipState: "dead",
		HTTP: info.URL(), Peer: m.Locate(e.Member).PeerAddr, Gossip: info.GossipAddr, DNS: info.DNSAddr,
		Zone: info.Zone, Datacenter: info.Datacenter, Version: info.Version, Meta: info.Meta,
	}
	if e.Voter {
		node.Role = "voter"
	}
	if m.Gossip.Lists(e.RaftID) {
		node.GossipState = "alive"
	}
	return node
}

// infoOf returns how a member has last described itself. It ignores gossip, whose messages can be forged.
func (m *Member) infoOf(raftID string) peer.Info {
	if raftID == m.Self().RaftID {
		return m.Gossip.Self()
	}
	return m.Get(raftID).Status.Info
}

// LeaderURL returns the base URL of the leader's API, or "" if it is unknown. This node may not be able to reach it.
func (m *Member) LeaderURL() string { return m.infoOf(m.KnownLeader()).URL() }

// Addresses returns each host:port that a member has reported. Some may be "".
func (m *Member) Addresses() (addresses []string) {
	for _, raftID := range append(m.MemberIDs(), m.RaftID()) {
		info := m.infoOf(raftID)
		addresses = append(addresses, info.HTTPAddr, info.PeerAddr, info.GossipAddr)
	}
	return addresses
}

func (m *Member) otherMembers() peer.View {
	return m.View().Filter(func(e peer.Entry) bool { return e.RaftID != m.RaftID() })
}

// ActiveNodes returns the Raft ids of the other members that can run health checks: they run, and learn of new
// instances.
func (m *Member) ActiveNodes() (ids []string) {
	for _, e := range m.otherMembers() {
		if !e.Unreachable() && !e.Status.Stopping && !e.Status.MissesWrites {
			ids = append(ids, e.RaftID)
		}
	}
	return ids
}
