package node

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/registry"
)

// Admin describes and changes the members of the cluster, for the methods of [Node] with the same
// names. All methods must be safe for concurrent use.
type Admin interface {
	Cluster(ctx context.Context) api.Cluster
	Diagnose(ctx context.Context) api.Diagnosis
	InitCluster(ctx context.Context, force bool) (api.InitClusterResponse, error)
	TransferLeadership(ctx context.Context, to string) (leader string, err error)
	RemoveNode(ctx context.Context, node string, force bool, reason string) (api.RemoveNodeResponse, error)

	// Nodes returns the nodes, sorted by name, with what this node knows about them without asking
	// them. The Raft state is known only for the leader.
	Nodes() []api.Node

	// Events returns the events that this node has seen, the oldest first.
	Events() []api.ClusterEvent

	// RaftState returns [api.Self.State], and TargetIndex returns [api.Self.TargetIndex].
	RaftState() string
	TargetIndex() uint64
}

// Self describes this node. It needs no other node. Front ends use [Node.SelfOf].
func (n *Node) Self() api.Self {
	state := n.machine.State()
	age, _ := n.freshness()
	return api.Self{
		ID:           n.Name(),
		RaftID:       n.peers.RaftID(),
		ClusterID:    n.ClusterID(),
		State:        n.config.Admin.RaftState(),
		AppliedIndex: state.Index,
		StateHash:    state.Hash().String(),
		Age:          registry.Duration(age),
		Version:      n.config.Version,
		TargetIndex:  n.config.Admin.TargetIndex(),
		Time:         time.Now().UTC(),
	}
}

// SelfOf is [Node.Self] of the node with a name or Raft ID, or of this node for "". The error is
// [fault.ErrNodeNotFound], or [fault.ErrTimeout] if the node does not respond.
func (n *Node) SelfOf(ctx context.Context, caller Caller, node string) (api.Self, error) {
	if err := n.authorizeAny(caller); err != nil {
		return api.Self{}, err
	}
	return callSelf.Send(ctx, n.relayTo(n.raftIDOf(node), relayTimeout), rpc.None{})
}

// Cluster describes all nodes. It asks each for its status, and needs no leader.
// Only operators get [api.Node.TLS].
func (n *Node) Cluster(ctx context.Context, caller Caller) (api.Cluster, error) {
	if err := n.authorizeAny(caller); err != nil {
		return api.Cluster{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	cluster := n.config.Admin.Cluster(ctx)
	if !n.allows(caller, auth.Operator, "") {
		for i := range cluster.Nodes {
			cluster.Nodes[i].TLS = nil
		}
	}
	return cluster, nil
}

// Addresses returns the addresses of all nodes.
// Unlike [Node.Cluster] it asks no other node, so every client can call it regularly.
func (n *Node) Addresses(_ context.Context, caller Caller) (api.ClusterAddresses, error) {
	if err := n.authorizeAny(caller); err != nil {
		return api.ClusterAddresses{}, err
	}
	addresses := api.ClusterAddresses{ID: n.ClusterID(), Nodes: []api.NodeAddress{}}
	for _, member := range n.config.Admin.Nodes() {
		addresses.Nodes = append(addresses.Nodes, api.NodeAddress{HTTP: member.HTTP})
	}
	return addresses, nil
}

// NameServers returns the IP addresses at which this node and the other live nodes serve DNS. It
// needs no permission, because resolvers have no token.
func (n *Node) NameServers() (addresses []string) {
	for _, m := range n.members().all {
		listener, err := netip.ParseAddrPort(m.DNS)
		if err != nil {
			continue
		}
		ip := listener.Addr()
		onlyForItsMachine := ip.IsLoopback() && !net.ParseIP(m.Address).IsLoopback()
		reachable := m.Alive && !onlyForItsMachine
		if m.RaftID != n.peers.RaftID() && !reachable {
			continue
		}
		if ip.IsUnspecified() {
			addresses = append(addresses, m.Address)
		} else {
			addresses = append(addresses, ip.String())
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// ClusterEvents returns up to limit events of the cluster in a period, the newest first. A zero
// time leaves that end of the period open, and the limit 0 means all events. The events begin with
// the start of the node that has run longest.
func (n *Node) ClusterEvents(
	ctx context.Context, caller Caller, since, until time.Time, limit int,
) ([]api.ClusterEvent, error) {
	if err := n.authorize(caller, auth.Metrics, ""); err != nil {
		return nil, err
	}
	events := []api.ClusterEvent{}
	for _, event := range slices.Backward(n.eventsOfOldestNode(ctx)) {
		full := limit > 0 && len(events) == limit
		if full || event.Time.Before(since) {
			break
		}
		if until.IsZero() || !event.Time.After(until) {
			events = append(events, event)
		}
	}
	return events, nil
}

// eventsOfOldestNode returns the events that the node with the earliest start has seen. This node may
// have restarted since, and would not know of its own crash. Its events are the fallback.
func (n *Node) eventsOfOldestNode(ctx context.Context) []api.ClusterEvent {
	running := slices.DeleteFunc(n.config.Admin.Nodes(), func(m api.Node) bool { return m.StartedAt.IsZero() })
	if len(running) == 0 {
		return n.config.Admin.Events()
	}
	oldest := slices.MinFunc(running, func(a, b api.Node) int { return a.StartedAt.Compare(b.StartedAt) })
	events, err := callEvents.Send(ctx, n.relayTo(oldest.RaftID, relayTimeout), rpc.None{})
	if err != nil {
		return n.config.Admin.Events()
	}
	return events
}

// Diagnose makes a node measure its disk and contact the other nodes. It may take some seconds, and
// needs no leader. It finds the node like [Node.SelfOf], and has the same errors.
func (n *Node) Diagnose(ctx context.Context, caller Caller, node string) (api.Diagnosis, error) {
	if err := n.authorize(caller, auth.Operator, ""); err != nil {
		return api.Diagnosis{}, err
	}
	return callDiagnose.Send(ctx, n.relayTo(n.raftIDOf(node), diagnosisTimeout), rpc.None{})
}

// InitCluster forms a new cluster of the nodes that wait for one.
// Without force, it returns [fault.ErrConflict] if they have seen another cluster.
func (n *Node) InitCluster(ctx context.Context, caller Caller, force bool) (api.InitClusterResponse, error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return api.InitClusterResponse{}, err
	}
	return withWriteTimeout(ctx, func(ctx context.Context) (api.InitClusterResponse, error) {
		response, err := n.config.Admin.InitCluster(ctx, force)
		n.auditChange(caller, err, "cluster initialized by operator", "forced", force)
		return response, err
	})
}

// TransferLeadership transfers leadership to the node with a name or Raft ID, or to any node if to
// is empty. It returns the name of the new leader.
func (n *Node) TransferLeadership(ctx context.Context, caller Caller, to string) (leader string, err error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return "", err
	}
	if err := n.peers.Removed(); err != nil {
		return "", err
	}
	leader, err = withWriteTimeout(ctx, func(ctx context.Context) (string, error) {
		return n.config.Admin.TransferLeadership(ctx, to)
	})
	n.auditChange(caller, err, "leadership transferred by operator", "to", cmp.Or(leader, to))
	return leader, err
}

// RemoveNode removes the node with a name or Raft ID from the cluster. Without force, it returns
// [fault.ErrConflict] if the cluster would lose its quorum.
func (n *Node) RemoveNode(ctx context.Context, caller Caller, node string, force bool) (api.RemoveNodeResponse, error) {
	if err := n.authorizeOperator(ctx, caller); err != nil {
		return api.RemoveNodeResponse{}, err
	}
	if err := n.peers.Removed(); err != nil {
		return api.RemoveNodeResponse{}, err
	}
	return withWriteTimeout(ctx, func(ctx context.Context) (api.RemoveNodeResponse, error) {
		response, err := n.config.Admin.RemoveNode(ctx, node, force, "requested by "+caller.describe())
		n.auditChange(caller, err, "node removed by operator", "node", node, "forced", force)
		return response, err
	})
}
