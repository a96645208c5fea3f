package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// bootstrapPrefix starts the names of the calls whose sender may name a cluster that does not
	// exist yet.
	bootstrapPrefix = "bootstrap/"

	callCanVote rpc.Method[bootstrapVote, rpc.None]       = bootstrapPrefix + "can-vote" // fails if the node can't vote
	callVote    rpc.Method[bootstrapVote, rpc.None]       = bootstrapPrefix + "vote"
	callInit    rpc.Method[bool, api.InitClusterResponse] = bootstrapPrefix + "init" // see [Manager.InitCluster]
)

// MaxInitialVoters is the largest number of voters that form a cluster.
const MaxInitialVoters = 9

// tryBootstrap forms a new cluster when N voters have met that were all started with
// --bootstrap-expect N. The voter with the lowest Raft id forms the cluster, and the other voters
// wait. The nodes must be sorted by their Raft ids.
//
// Gossip is not enough for this decision, because each side of a network partition could form a
// cluster. So each voter must first store its vote for exactly this cluster, and a data directory
// votes only once. Two clusters therefore never have a common voter.
//
// The voters may also be nodes that have lost their disks, while other nodes still have the data of
// their cluster. So each voter first listens for a while, and refuses its vote after it has seen a
// cluster.
func (m *Manager) tryBootstrap(ctx context.Context, nodes []peer.Info) error {
	expect := m.gossip.Self().BootstrapExpect
	voters := slices.DeleteFunc(slices.Clone(nodes), func(n peer.Info) bool {
		return !canFormCluster(n) || n.BootstrapExpect != expect
	})
	if len(voters) < expect {
		return waitingError{missingVoters(expect, voters, nodes)}
	}
	if m.listeningLeft() > 0 {
		return waitingError{errors.New("checking for an existing cluster before bootstrapping")}
	}

	voters = voters[:expect]
	if first := voters[0]; first.RaftID != m.RaftID() {
		return waitingError{fmt.Errorf(
			"waiting for node %q at %s to bootstrap the cluster; if this persists, check that node's log",
			first.Name, first.PeerAddr)}
	}
	_, err := m.formCluster(ctx, voters, false)
	return err
}

// canFormCluster reports whether a node has no cluster yet and is no read replica.
func canFormCluster(n peer.Info) bool {
	return n.ClusterID == "" && !n.NonVoter
}

// listeningLeft returns how much longer this node must listen for a cluster; see
// [Config.BootstrapDelay]. The time only starts to pass when gossip has started.
func (m *Manager) listeningLeft() time.Duration {
	if listened, ok := m.gossip.RunningFor(); ok {
		return m.config.BootstrapDelay - listened
	}
	return m.config.BootstrapDelay + time.Second
}

// missingVoters says which voters have met, and which nodes are no voters because of their
// settings.
func missingVoters(expected int, voters, nodes []peer.Info) error {
	names := make([]string, len(voters))
	for i, v := range voters {
		names[i] = v.Name
	}
	slices.Sort(names)

	reasons := []string{fmt.Sprintf(
		"found %d of %d expected voters (%s); start the others with bootstrap-expect set to %d "+
			"and the join setting pointing to a running voter's gossip address",
		len(voters), expected, strings.Join(names, ", "), expected)}
	for _, n := range nodes {
		if canFormCluster(n) && n.BootstrapExpect != expected {
			reasons = append(reasons, fmt.Sprintf(
				"node %q has bootstrap-expect set to %d, but this node has %d; "+
					"all initial voters must use the same value",
				n.Name, n.BootstrapExpect, expected))
		}
	}
	return errors.New(strings.Join(reasons, "; "))
}

// formCluster forms a new cluster of voters that gossip has found.
// This node must be the first of them.
func (m *Manager) formCluster(ctx context.Context, voters []peer.Info, forced bool) (vote bootstrapVote, err error) {
	members := make([]peer.Member, len(voters))
	for i, v := range voters {
		members[i] = v.Member()
		same := slices.IndexFunc(members[:i], func(s peer.Member) bool { return s.Name == v.Name })
		if same >= 0 {
			return vote, fault.Conflictf("duplicate node name %q at %s and %s; set a unique node-id on each",
				v.Name, members[same].PeerAddr, v.PeerAddr)
		}
	}

	vote = bootstrapVote{ClusterID: ulid.Make().String(), Voters: members, Forced: forced}
	// A vote is final, so make sure first that all nodes can vote.
	if err := m.checkVote(ctx, vote); err != nil {
		return vote, err
	}
	if err := m.callVoters(ctx, callCanVote, vote); err != nil {
		return vote, err
	}

	if err := m.bootstrap(ctx, vote); err != nil {
		incomplete := fault.Conflictf("not all voters have agreed to bootstrap yet; still retrying: %w", err)
		return vote, fault.Unknown(incomplete)
	}
	return vote, nil
}

// bootstrap collects the votes and starts the cluster. It can be retried after an error.
func (m *Manager) bootstrap(ctx context.Context, vote bootstrapVote) error {
	if err := m.storeVote(vote); err != nil {
		return err
	}
	if err := m.callVoters(ctx, callVote, vote); err != nil {
		return err
	}
	if err := m.raft.Bootstrap(vote.Voters); err != nil {
		return err
	}

	m.log.Info("bootstrapped new cluster", "cluster", vote.ClusterID, "voters", len(vote.Voters))
	if n := len(vote.Voters); n%2 == 0 {
		m.log.Warn("cluster has an even number of voters", "voters", n,
			"hint", "an even number of voters does not improve fault tolerance; add or remove a node")
	}
	return m.setCluster(vote.ClusterID)
}

// callVoters calls all voters except this node. It returns the first error.
func (m *Manager) callVoters(ctx context.Context, call rpc.Method[bootstrapVote, rpc.None], vote bootstrapVote) error {
	for _, voter := range vote.Voters {
		if voter.RaftID == m.RaftID() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, joinTimeout+m.config.BootstrapDelay)
		_, err := call.Call(ctx, m.peers, voter.RaftID, vote)
		cancel()

		// A node responds with ErrNotLeader while it stops, and to calls that are meant for another
		// node.
		if errors.Is(err, fault.ErrNotLeader) {
			return fault.Conflictf("cannot bootstrap with node %q: "+
				"the node is shutting down, or a different node is listening on peer address %s; "+
				"if this persists, check the node's peer-addr and advertise-peer settings",
				voter.Name, voter.PeerAddr)
		}
		if errors.Is(err, peer.ErrUnreachable) {
			return fault.Conflictf("cannot bootstrap with node %q: %w; "+
				"if it is running, check the firewall and its peer-addr and advertise-peer settings",
				voter.Name, err)
		}
		if err != nil {
			return fault.Conflictf("cannot bootstrap with node %q: %w", voter.Name, err)
		}
	}
	return nil
}

func (m *Manager) handleCanVote(ctx context.Context, vote bootstrapVote) (rpc.None, error) {
	return rpc.None{}, m.checkVote(ctx, vote)
}

// checkVote returns an error if this node can't vote.
// It first waits until the node has listened for other clusters.
func (m *Manager) checkVote(ctx context.Context, vote bootstrapVote) error {
	if !vote.Forced && !concurrent.Sleep(ctx, m.listeningLeft()) {
		return ctx.Err()
	}
	return m.record().canVote(vote)
}

func (m *Manager) handleVote(_ context.Context, vote bootstrapVote) (rpc.None, error) {
	if !slices.ContainsFunc(vote.Voters, func(s peer.Member) bool { return s.RaftID == m.RaftID() }) {
		return rpc.None{}, errors.New("node is not among the proposed initial voters")
	}
	return rpc.None{}, m.storeVote(vote)
}

// InitCluster forms a new cluster of the nodes that wait for one, whatever number of voters they
// expect. Only nodes that gossip has found take part, and no read replicas. InitCluster can be
// called on any of them.
//
// The error is a [fault.ErrConflict] if this node or another waiting node is a member of a cluster,
// or has seen one. With force, the nodes form a new cluster even if they have seen other clusters.
func (m *Manager) InitCluster(ctx context.Context, force bool) (formed api.InitClusterResponse, err error) {
	if id := m.JoinedCluster(); id != "" {
		return formed, fault.Conflictf("this node is already a member of cluster %s", id)
	}
	waiting := m.waitingVoters()
	if len(waiting) == 0 {
		return formed, fault.Conflictf("cannot bootstrap a cluster: all waiting nodes are read replicas")
	}

	// The same node forms the cluster, even if two operators ask different nodes.
	first := waiting[0]
	formed, err = callInit.Call(ctx, m.peers, first.RaftID, force)
	if err != nil && first.RaftID != m.RaftID() {
		err = fault.Conflictf("bootstrap via node %q at %s failed: %w", first.Name, first.PeerAddr, err)
	}
	return formed, err
}

// waitingVoters returns the nodes that can form a cluster, sorted by their Raft ids.
func (m *Manager) waitingVoters() []peer.Info {
	nodes := slices.DeleteFunc(m.gossip.Nodes(), func(n peer.Info) bool { return !canFormCluster(n) })
	return nodes[:min(len(nodes), MaxInitialVoters)]
}

func (m *Manager) handleInit(ctx context.Context, force bool) (formed api.InitClusterResponse, err error) {
	if m.deciding.Acquire(ctx, 1) != nil {
		return formed, ctx.Err()
	}
	defer m.deciding.Release(1)

	waiting := m.waitingVoters()
	self := slices.IndexFunc(waiting, func(n peer.Info) bool { return n.RaftID == m.RaftID() })
	if self < 0 {
		return formed, fault.Conflictf("node %q is no longer waiting to join a cluster", m.peers.Self().Name)
	}

	// This node must be the first voter, because the first voter continues to form the cluster
	// after a restart.
	waiting[0], waiting[self] = waiting[self], waiting[0]
	vote, err := m.formCluster(ctx, waiting, force)
	if err != nil {
		return formed, err
	}

	formed.ID = vote.ClusterID
	for _, voter := range vote.Voters {
		formed.Voters = append(formed.Voters, voter.Name)
	}
	return formed, nil
}

// setCluster announces the membership by gossip and then stores it, so that the other nodes know a
// joining node before it is ready.
func (m *Manager) setCluster(clusterID string) error {
	m.gossip.SetCluster(clusterID)
	if err := m.storeCluster(clusterID); err != nil {
		return err
	}
	m.log.Info("joined cluster", "cluster", clusterID)
	return nil
}
