package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

const (
	bootstrapPrefix = "bootstrap/" // of calls whose sender may name a cluster that does not exist yet

	callCanVote = bootstrapPrefix + "can-vote" // returns an error if the node can't vote for a [bootstrapVote]
	callVote    = bootstrapPrefix + "vote"     // vote to form the cluster in the request, a [bootstrapVote]
	callInit    = bootstrapPrefix + "init"     // form a cluster by request of an operator; see [Member.InitCluster]
)

// refusal is why nodes can't form a cluster. It is a [fault.ErrConflict] whose message can also be logged.
type refusal struct{ error }

func (refusal) Is(target error) bool { return target == fault.ErrConflict }

func (r refusal) Unwrap() error { return r.error }

func refusef(format string, args ...any) error { return refusal{fmt.Errorf(format, args...)} }

// MaxInitialVoters is the largest number of voters that form a cluster.
const MaxInitialVoters = 9

// bootstrapper forms a new cluster with other nodes.
type bootstrapper struct {
	identity  *identity
	raft      *raftNode
	gossip    *gossip
	directory *directory
	delay     time.Duration // see [Config.BootstrapDelay]
	expect    int
	log       *slog.Logger

	deciding *semaphore.Weighted // held while this node joins a cluster or forms one
}

// tryBootstrap forms a new cluster when as many voters have met as all of them expect. The one with the lowest Raft id forms
// it; the others wait. The nodes must be sorted by their Raft ids.
//
// Gossip is not enough for this decision, because each side of a network partition could form a cluster. So each voter must
// first store its vote for exactly this cluster, and a data directory votes only once. Two clusters therefore never have a
// common voter.
//
// The voters may also be nodes that have lost their disks, while others still have the data of their cluster. So each voter
// first listens for a while, and refuses its vote after it has seen a cluster.
func (b *bootstrapper) tryBootstrap(ctx context.Context, nodes []gossipNode) error {
	voters := slices.DeleteFunc(slices.Clone(nodes), func(n gossipNode) bool {
		return n.BootstrapExpect != b.expect || n.ClusterID != "" || n.NonVoter
	})
	if len(voters) < b.expect {
		return waitingError{missingVoters(b.expect, voters, nodes)}
	}
	if b.listeningLeft() > 0 {
		return waitingError{errors.New("this node first listens for members of an existing cluster")}
	}
	voters = voters[:b.expect]
	if voters[0].RaftID != b.raft.id {
		return waitingError{fmt.Errorf("node %q at %s will form the cluster: if this persists, ask that node for the reason",
			voters[0].Name, voters[0].PeerAddr)}
	}
	_, err := b.formCluster(ctx, voters, false)
	return err
}

// listeningLeft returns how much longer this node must listen for a cluster; see [Config.BootstrapDelay]. Gossip must run for that.
func (b *bootstrapper) listeningLeft() time.Duration {
	if started := b.gossip.startedAt.Load(); started != nil {
		return b.delay - time.Since(*started)
	}
	return b.delay + resolveInterval
}

// missingVoters says which voters have met, and which nodes are no voters because of their settings.
func missingVoters(expected int, voters, nodes []gossipNode) error {
	names := make([]string, len(voters))
	for i, v := range voters {
		names[i] = v.Name
	}
	slices.Sort(names)
	reasons := []string{fmt.Sprintf("%d of the %d expected voters have met (%s): start the others with --bootstrap-expect %d, "+
		"and with --join and the gossip address of one of these", len(voters), expected, strings.Join(names, ", "), expected)}
	for _, n := range nodes {
		if n.ClusterID == "" && !n.NonVoter && n.BootstrapExpect != expected {
			reasons = append(reasons, fmt.Sprintf("node %q has --bootstrap-expect %d: set %d on all nodes that form the cluster",
				n.Name, n.BootstrapExpect, expected))
		}
	}
	return errors.New(strings.Join(reasons, "; "))
}

// formCluster forms a new cluster of voters that gossip has found. This node must be the first of them.
func (b *bootstrapper) formCluster(ctx context.Context, voters []gossipNode, forced bool) (vote bootstrapVote, err error) {
	servers := make([]Server, len(voters))
	for i, v := range voters {
		servers[i] = v.server()
		same := slices.IndexFunc(servers[:i], func(s Server) bool { return s.Name == v.Name })
		if same >= 0 {
			return vote, refusef("two nodes have the name %q (at %s and %s): give each its own --node-id",
				v.Name, servers[same].PeerAddr, v.PeerAddr)
		}
	}
	vote = bootstrapVote{ClusterID: ulid.Make().String(), Servers: servers, Forced: forced}
	// A vote is final, so make sure first that all nodes can vote.
	if err := b.checkVote(ctx, vote); err != nil {
		return vote, err
	}
	if err := b.callVoters(ctx, callCanVote, vote); err != nil {
		return vote, err
	}
	if err := b.bootstrap(ctx, vote); err != nil {
		return vote, fault.Unknown(refusef("not all voters have voted, and this node keeps asking them: %w", err))
	}
	return vote, nil
}

// bootstrap collects the votes and starts the cluster. It can be retried after an error.
func (b *bootstrapper) bootstrap(ctx context.Context, vote bootstrapVote) error {
	if err := b.identity.vote(vote); err != nil {
		return err
	}
	if err := b.callVoters(ctx, callVote, vote); err != nil {
		return err
	}
	var configuration raft.Configuration
	for _, s := range vote.Servers {
		configuration.Servers = append(configuration.Servers, raft.Server{ID: raft.ServerID(s.RaftID), Address: s.address()})
	}
	if err := b.raft.BootstrapCluster(configuration).Error(); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}
	b.log.Info("a new cluster has formed", "cluster", vote.ClusterID, "voters", len(vote.Servers))
	if n := len(vote.Servers); n%2 == 0 {
		b.log.Warn("an even number of voters survives no more failures than one voter less: add a node, or remove one",
			"voters", n)
	}
	if err := b.raft.electOnlyVoter(); err != nil {
		return err
	}
	return b.setCluster(vote.ClusterID)
}

// callVoters calls all voters except this node. It returns the first error.
func (b *bootstrapper) callVoters(ctx context.Context, call string, vote bootstrapVote) error {
	for _, s := range vote.Servers {
		if s.RaftID == b.raft.id {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, joinTimeout+b.delay)
		err := b.directory.callJSON(ctx, s.RaftID, call, vote, nil)
		cancel()
		if errors.Is(err, fault.ErrNotLeader) { // the response to calls that are meant for another node
			return refusef("node %q can't be part of a new cluster: it is stopping, or another node responds at its peer address %s; "+
				"if this persists, correct --peer-addr or --advertise-peer of that node", s.Name, s.PeerAddr)
		}
		if errors.Is(err, peer.ErrUnreachable) {
			return refusef("node %q can't be part of a new cluster: %w; if that node runs, check the firewall, and its --peer-addr "+
				"or --advertise-peer", s.Name, err)
		}
		if err != nil {
			return refusef("node %q can't be part of a new cluster: %w", s.Name, err)
		}
	}
	return nil
}

func (b *bootstrapper) handleCanVote(ctx context.Context, vote bootstrapVote) ([]byte, error) {
	return nil, b.checkVote(ctx, vote)
}

// checkVote returns an error if this node can't vote. It first waits until the node has listened for other clusters.
func (b *bootstrapper) checkVote(ctx context.Context, vote bootstrapVote) error {
	if !vote.Forced && !concurrent.Sleep(ctx, b.listeningLeft()) {
		return ctx.Err()
	}
	return b.identity.get().canVote(vote)
}

func (b *bootstrapper) handleVote(_ context.Context, vote bootstrapVote) ([]byte, error) {
	if !slices.ContainsFunc(vote.Servers, func(s Server) bool { return s.RaftID == b.raft.id }) {
		return nil, errors.New("the node is not one of the voters of that cluster")
	}
	return nil, b.identity.vote(vote)
}

// InitCluster forms a new cluster of the nodes that wait for one, whatever number of voters they expect. Only nodes that gossip
// has found take part, and no read replicas. InitCluster can be called on any of them.
//
// The error is a [fault.ErrConflict] if this node or one of the others is a member of a cluster, or has seen one. The
// parameter force forms a new cluster beside those that the nodes have seen.
func (b *bootstrapper) InitCluster(ctx context.Context, force bool) (formed api.InitClusterResponse, err error) {
	if id := b.identity.joinedCluster(); id != "" {
		return formed, refusef("this node is a member of cluster %s already", id)
	}
	waiting := b.waitingVoters()
	if len(waiting) == 0 {
		return formed, refusef("only read replicas wait for a cluster, and they can't form one")
	}
	// One node forms the cluster, even if two operators ask different nodes.
	first := waiting[0]
	err = b.directory.callJSON(ctx, first.RaftID, callInit, force, &formed)
	if err != nil && first.RaftID != b.raft.id {
		err = refusef("node %q at %s must form the cluster: %w", first.Name, first.PeerAddr, err)
	}
	return formed, err
}

// waitingVoters returns the nodes that can form a cluster, sorted by their Raft ids.
func (b *bootstrapper) waitingVoters() []gossipNode {
	nodes := slices.DeleteFunc(b.gossip.aliveNodes(), func(n gossipNode) bool { return n.ClusterID != "" || n.NonVoter })
	return nodes[:min(len(nodes), MaxInitialVoters)]
}

func (b *bootstrapper) handleInit(ctx context.Context, force bool) ([]byte, error) {
	if b.deciding.Acquire(ctx, 1) != nil {
		return nil, ctx.Err()
	}
	defer b.deciding.Release(1)
	waiting := b.waitingVoters()
	self := slices.IndexFunc(waiting, func(n gossipNode) bool { return n.RaftID == b.raft.id })
	if self < 0 {
		return nil, refusef("node %q does not wait for a cluster any more", b.directory.self.Name)
	}
	waiting[0], waiting[self] = waiting[self], waiting[0] // After a restart, the first voter continues.
	vote, err := b.formCluster(ctx, waiting, force)
	if err != nil {
		return nil, err
	}
	formed := api.InitClusterResponse{ID: vote.ClusterID}
	for _, s := range vote.Servers {
		formed.Voters = append(formed.Voters, s.Name)
	}
	return json.Marshal(formed)
}

// setCluster announces the membership by gossip and then stores it, so that the others know a joining node before it is ready.
func (b *bootstrapper) setCluster(clusterID string) error {
	b.gossip.updateMeta(func(local *nodeMeta) { local.ClusterID = clusterID })
	if err := b.identity.join(clusterID); err != nil {
		return err
	}
	b.log.Info("this node is a member of the cluster", "cluster", clusterID)
	return nil
}
