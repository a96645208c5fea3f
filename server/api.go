package server

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// The methods in this file, with [Node.Backup] and [Node.Restore], implement the interface Node of package http.

// State returns the newest state that this node has applied.
func (n *Node) State() *catalog.State { return n.machine.Catalog().State() }

// WaitForIndex returns when this node has applied an index, or an error if ctx ends before.
func (n *Node) WaitForIndex(ctx context.Context, index uint64) error {
	return n.machine.WaitForIndex(ctx, index)
}

// Subscribe returns a subscription to the changes of some services.
func (n *Node) Subscribe(services ...string) *catalog.Subscription {
	return n.machine.Catalog().Subscribe(services...)
}

// SubscribeAll returns a subscription to the changes of all services.
func (n *Node) SubscribeAll() *catalog.Subscription { return n.machine.Catalog().SubscribeAll() }

// History returns the recorded changes of an instance up to an index, the newest first.
func (n *Node) History(service, id string, upTo uint64) []*codec.Transition {
	return n.machine.History(service, id, upTo)
}

// Transitions returns recorded changes of all instances; see [fsm.Machine.Transitions].
func (n *Node) Transitions(q fsm.TransitionQuery) fsm.TransitionList { return n.machine.Transitions(q) }

// Submit commits a write; see [Writer.Submit].
func (n *Node) Submit(ctx context.Context, w fsm.Write) (fsm.Result, error) {
	if err := n.usable(); err != nil {
		return fsm.Result{}, err
	}
	return n.writer.Submit(ctx, w)
}

// Heartbeat renews the leases of instances; see [lease.Forwarder.Send].
func (n *Node) Heartbeat(ctx context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	if err := n.usable(); err != nil {
		return api.HeartbeatResponse{}, err
	}
	return n.heartbeats.Send(ctx, heartbeats)
}

// usable returns an error if this node can't reach a leader any more: it was removed from the cluster, or is about to stop.
func (n *Node) usable() error { return cmp.Or(n.member.Removed(), n.Healthy()) }

// Watchers returns the acknowledging watches of this node.
func (n *Node) Watchers() *drain.Watchers { return n.watchers }

// Drain waits until all acknowledging watches of a service have acknowledged an index; see [drain.Drainer.Drain].
func (n *Node) Drain(ctx context.Context, service string, index uint64, timeout time.Duration) api.DrainResult {
	return n.drainer.Drain(ctx, service, index, timeout)
}

// Freshness returns for how long the state may have been out of date, and whether this node may serve it.
func (n *Node) Freshness() (age time.Duration, ready bool) {
	age, ready = n.member.Age()
	if !ready {
		return math.MaxInt64, n.config.AllowStaleStart && n.member.Removed() == nil
	}
	return age, true
}

// Healthy returns an error if the state of this node is corrupted. The node is about to stop then.
func (n *Node) Healthy() error { return n.machine.Healthy() }

// Ready returns nil if the node knows a leader and has received everything that it had missed at its start.
func (n *Node) Ready() error {
	if err := n.usable(); err != nil {
		return err
	}
	if err := n.Following(); err != nil {
		return err
	}
	if _, ready := n.member.Age(); !ready {
		return fmt.Errorf("%w: the node is catching up and has applied index %d", fault.ErrNotReady, n.machine.Applied())
	}
	return nil
}

// Following returns nil if this node receives new writes; see [cluster.Member.FollowError].
func (n *Node) Following() error { return n.member.FollowError() }

// WriteError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do. Writes that
// fail return the same reason.
func (n *Node) WriteError() error { return cmp.Or(n.usable(), n.member.WriteError()) }

func (n *Node) writes() api.Writes {
	if err := n.WriteError(); err != nil {
		return api.Writes{Reason: err.Error()}
	}
	return api.Writes{Available: true, Reason: n.member.LeaderFault()}
}

// ReadIndex returns an index that includes every write that was acknowledged before the call; see
// [cluster.Member.ReadIndex].
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) { return n.member.ReadIndex(ctx) }

// MaxCommitIndex returns an upper bound of the commit index at the start of the call; see [cluster.Member.MaxCommitIndex].
func (n *Node) MaxCommitIndex(ctx context.Context) (uint64, error) {
	return n.member.MaxCommitIndex(ctx)
}

// Transfer hands leadership over to a node; see [cluster.Member.TransferLeadership].
func (n *Node) Transfer(ctx context.Context, to string) (leader string, err error) {
	if err := n.member.Removed(); err != nil {
		return "", err
	}
	return n.member.TransferLeadership(ctx, to)
}

// Remove removes a node from the cluster; see [cluster.Member.RemoveNode].
func (n *Node) Remove(ctx context.Context, by codec.Client, node string, force bool) (api.RemoveNodeResponse, error) {
	if err := n.member.Removed(); err != nil {
		return api.RemoveNodeResponse{}, err
	}
	removed, err := n.member.RemoveNode(ctx, node, force, "requested by "+by.UserAgent+" "+by.Address)
	return api.RemoveNodeResponse{ID: removed.Name, RaftID: removed.RaftID}, err
}

// InitCluster forms a new cluster of the nodes that wait for one; see [cluster.Member.InitCluster].
func (n *Node) InitCluster(ctx context.Context, force bool) (api.InitClusterResponse, error) {
	id, voters, err := n.member.InitCluster(ctx, force)
	formed := api.InitClusterResponse{ID: id}
	for _, v := range voters {
		formed.Voters = append(formed.Voters, v.Name)
	}
	return formed, err
}

// ID returns the node's name.
func (n *Node) ID() string { return n.config.ID }

// ClusterID returns the ID of the cluster, or "" if the node has not joined one.
func (n *Node) ClusterID() string { return n.member.ClusterID() }

// LeaderHTTP returns the base URL of the leader's API, or "" if it is unknown.
func (n *Node) LeaderHTTP() string { return baseURL(n.member.LeaderHTTP()) }

// HTTPAddr returns the address of the API for clients.
func (n *Node) HTTPAddr() string { return cmp.Or(n.config.AdvertiseHTTP, n.listener.Addr().String()) }

// PeerAddr returns the address for calls from other nodes.
func (n *Node) PeerAddr() string { return n.member.PeerAddr() }

// GossipAddr returns the address for gossip.
func (n *Node) GossipAddr() string { return n.member.GossipAddr() }

// Self describes this node.
func (n *Node) Self() api.Self {
	state := n.machine.State()
	age, _ := n.Freshness()
	return api.Self{
		ID:           n.config.ID,
		RaftID:       n.member.RaftID(),
		ClusterID:    state.ClusterID,
		State:        n.member.State(),
		AppliedIndex: state.Index,
		StateHash:    state.Hash.String(),
		Age:          registry.Duration(age),
		Version:      n.config.Version,
		TargetIndex:  n.member.TargetIndex(),
		Time:         time.Now().UTC(),
	}
}

// ClusterEvents returns what happened to the cluster, the newest first.
func (n *Node) ClusterEvents() []api.ClusterEvent {
	recorded := n.machine.ClusterEvents().All()
	events := make([]api.ClusterEvent, 0, len(recorded))
	for _, event := range slices.Backward(recorded) {
		events = append(events, api.ClusterEvent(event))
	}
	return events
}

// Cluster describes all nodes. It asks each for its status.
func (n *Node) Cluster(ctx context.Context) (api.Cluster, error) {
	nodes, health, events := n.member.Nodes(ctx), n.health(ctx), n.machine.ClusterEvents()
	c := api.Cluster{
		ID:          n.ClusterID(),
		Leader:      n.member.LeaderName(),
		Term:        n.member.Term(),
		CommitIndex: n.machine.Applied(),
		Writes:      n.writes(),
		Nodes:       make([]api.Node, len(nodes)),
		Elections:   events.Elections(),
		LeaderSince: n.leaderSince(events),
		StateCheck:  n.lastStateCheck(),
	}
	if health != nil {
		c.FailureTolerance = health.FailureTolerance
	}
	leader, _ := n.member.Leader()
	for i, node := range nodes {
		c.Nodes[i] = describe(node)
		c.Nodes[i].Health, c.Nodes[i].HealthSince = nodeHealth(node, health, events)
		c.Nodes[i].Elections = events.ElectionsOf(node.RaftID)
		if node.RaftID == leader {
			c.Leader = node.Name // Gossip may still have the name from before a restart.
		}
		c.CommitIndex = max(c.CommitIndex, node.AppliedIndex) // What any node has applied is committed.
	}
	return c, nil
}

// healthTimeout limits how long the leader may take to answer which nodes are healthy.
const healthTimeout = 500 * time.Millisecond

// health asks the leader for the health of the cluster. Without an answer, it returns nil.
func (n *Node) health(ctx context.Context) *cluster.Health {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	health, err := n.member.Health(ctx)
	if err != nil {
		return nil
	}
	return &health
}

// leaderSince returns since when the cluster has its leader, or since when this node knows none.
func (n *Node) leaderSince(events store.ClusterEvents) time.Time {
	if last, ok := events.Latest("", store.LeaderElected); ok && n.member.LeaderName() != "" && last.Term == n.member.Term() {
		return last.Time
	}
	return n.member.LeaderSince().UTC()
}

// nodeHealth returns the health of a node as the leader sees it, and since when the node is stopped or unreachable. Without a
// leader, health is nil, and the health depends on whether the node answers this one.
func nodeHealth(node cluster.Node, health *cluster.Health, events store.ClusterEvents) (string, time.Time) {
	answers := node.State != ""
	if health == nil && answers || health != nil && slices.Contains(health.Healthy, node.RaftID) {
		return api.NodeHealthy, time.Time{}
	}
	last, _ := events.Latest(
		node.RaftID, store.NodeStarted, store.NodeStopped, store.NodeUnreachable, store.NodeReachable)
	switch {
	case last.Type == store.NodeStopped && !answers:
		return api.NodeStopped, last.Time
	case last.Type == store.NodeUnreachable:
		return api.NodeUnreachable, cmp.Or(last.LastSeen, last.Time)
	case answers:
		return api.NodeCatchingUp, time.Time{}
	case node.LastContact != nil:
		return api.NodeUnreachable, time.Now().Add(-*node.LastContact).UTC()
	default:
		return api.NodeUnreachable, time.Time{}
	}
}

func describe(n cluster.Node) api.Node {
	described := api.Node{
		ID:           n.Name,
		RaftID:       n.RaftID,
		HTTP:         baseURL(n.HTTPAddr),
		Peer:         n.PeerAddr,
		Gossip:       n.GossipAddr,
		Zone:         n.Zone,
		Datacenter:   n.Datacenter,
		Meta:         n.Meta,
		Version:      n.Version,
		Role:         "nonvoter",
		State:        cmp.Or(n.State, "unknown"),
		GossipState:  n.GossipState,
		AppliedIndex: n.AppliedIndex,
		StartedAt:    n.StartedAt,
		DiskFree:     n.Disk.Free,
		DiskSize:     n.Disk.Total,
		DiskReserve:  n.Disk.Reserve,
	}
	described.StateHash, described.StateHashIndex = n.StateHash.Hash, n.StateHash.Index
	if n.Voter {
		described.Role = "voter"
	}
	if n.LastContact != nil {
		contact := registry.Duration(*n.LastContact)
		described.LastContact = &contact
	}
	return described
}

func baseURL(address string) string {
	if address == "" {
		return ""
	}
	return "http://" + address
}
