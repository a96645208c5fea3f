package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/internal/fault"
)

const (
	bootstrapPrefix = "bootstrap/" // of calls whose sender may name a cluster that does not exist yet

	callCanVote = bootstrapPrefix + "can-vote" // returns an error if the node can't vote for a [bootstrapVote]
	callVote    = bootstrapPrefix + "vote"     // vote to form the cluster in the request, a [bootstrapVote]
	callInit    = bootstrapPrefix + "init"     // form a cluster by request of an operator; see [Member.InitCluster]
)

// refusal is why nodes can't form a cluster. It is a [fault.ErrConflict] whose text can also stand in the log.
type refusal struct{ error }

func (refusal) Is(target error) bool { return target == fault.ErrConflict }
func (r refusal) Unwrap() error      { return r.error }

func refusef(format string, args ...any) error { return refusal{fmt.Errorf(format, args...)} }

// maxInitialVoters is the largest number of voters that form a cluster.
const maxInitialVoters = 9

// tryBootstrap forms a new cluster when as many voters have met as all of them expect. The one with the lowest Raft id forms
// it; the others wait.
//
// Gossip is not enough for this decision, because each side of a network partition could form a cluster. So each voter must
// first store its vote for exactly this cluster, and a data directory votes only once. Two clusters therefore never have a
// common voter.
//
// The voters may also be nodes that have lost their disks, while others still have the data of their cluster. So each voter
// first listens for a while, and refuses its vote after it has heard of a cluster.
func (m *Member) tryBootstrap(ctx context.Context, nodes []gossipNode) error {
	voters := slices.DeleteFunc(slices.Clone(nodes), func(n gossipNode) bool {
		return n.BootstrapExpect != m.config.BootstrapExpect || n.ClusterID != "" || n.NonVoter
	})
	if len(voters) < m.config.BootstrapExpect {
		return waitingError{missingVoters(m.config.BootstrapExpect, voters, nodes)}
	}
	if time.Now().Before(m.listenUntil) {
		return waitingError{errors.New("this node has just started, and listens for members of an existing cluster")}
	}
	sortByID(voters)
	voters = voters[:m.config.BootstrapExpect]
	if voters[0].RaftID != m.RaftID() {
		return waitingError{fmt.Errorf("node %q at %s will form the cluster: if this persists, ask that node for the reason",
			voters[0].Name, voters[0].PeerAddr)}
	}
	_, err := m.formCluster(ctx, voters, false)
	return err
}

func sortByID(nodes []gossipNode) {
	slices.SortFunc(nodes, func(a, b gossipNode) int { return strings.Compare(a.RaftID, b.RaftID) })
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
func (m *Member) formCluster(ctx context.Context, voters []gossipNode, forced bool) (vote bootstrapVote, err error) {
	servers := make([]Server, len(voters))
	for i, v := range voters {
		servers[i] = Server{RaftID: v.RaftID, Name: v.Name, PeerAddr: v.PeerAddr, CommandVersion: v.CommandVersion}
		same := slices.IndexFunc(servers[:i], func(s Server) bool { return s.Name == v.Name })
		if same >= 0 {
			return vote, refusef("two nodes have the name %q (at %s and %s): give each its own --node-id",
				v.Name, servers[same].PeerAddr, v.PeerAddr)
		}
	}
	vote = bootstrapVote{ClusterID: ulid.Make().String(), Servers: servers, Forced: forced}
	// A vote is final, so make sure first that all nodes can vote.
	if err := m.checkVote(ctx, vote); err != nil {
		return vote, err
	}
	if err := m.callVoters(ctx, callCanVote, vote); err != nil {
		return vote, err
	}
	if err := m.bootstrap(ctx, vote); err != nil {
		return vote, fault.Unknown(refusef("not all voters have voted, and this node keeps asking them: %w", err))
	}
	return vote, nil
}

// bootstrap collects the votes and starts the cluster. It can be repeated after an error.
func (m *Member) bootstrap(ctx context.Context, vote bootstrapVote) error {
	if err := m.identity.vote(vote); err != nil {
		return err
	}
	if err := m.callVoters(ctx, callVote, vote); err != nil {
		return err
	}
	var configuration raft.Configuration
	for _, s := range vote.Servers {
		configuration.Servers = append(configuration.Servers, raft.Server{ID: raft.ServerID(s.RaftID), Address: s.address()})
	}
	if err := m.raft.BootstrapCluster(configuration).Error(); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}
	m.config.Log.Info("a new cluster has formed", "cluster", vote.ClusterID, "voters", len(vote.Servers))
	if n := len(vote.Servers); n%2 == 0 {
		m.config.Log.Warn("an even number of voters survives no more failures than one voter less: add a node, or remove one",
			"voters", n)
	}
	if err := m.electOnlyVoter(); err != nil {
		return err
	}
	return m.setCluster(vote.ClusterID)
}

// callVoters calls all voters except this node. It returns the first error.
func (m *Member) callVoters(ctx context.Context, call string, vote bootstrapVote) error {
	request, err := json.Marshal(vote)
	if err != nil {
		return err
	}
	for _, s := range vote.Servers {
		if s.RaftID == m.RaftID() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, joinTimeout+m.config.BootstrapDelay)
		_, err := m.Call(ctx, s.RaftID, call, request)
		cancel()
		if errors.Is(err, ErrNotLeader) { // the answer to calls that are meant for another node
			return refusef("node %q can't be part of a new cluster: it is stopping, or another node answers at its peer address %s; "+
				"if this persists, correct --peer-addr or --advertise-peer of that node", s.Name, s.PeerAddr)
		}
		if errors.Is(err, ErrUnreachable) {
			return refusef("node %q can't be part of a new cluster: %w; if that node runs, check the firewall, and its --peer-addr "+
				"or --advertise-peer", s.Name, err)
		}
		if err != nil {
			return refusef("node %q can't be part of a new cluster: %w", s.Name, err)
		}
	}
	return nil
}

func (m *Member) handleCanVote(ctx context.Context, b []byte) ([]byte, error) {
	var vote bootstrapVote
	if err := json.Unmarshal(b, &vote); err != nil {
		return nil, err
	}
	return nil, m.checkVote(ctx, vote)
}

// checkVote returns an error if this node can't vote. It first waits until the node has listened for other clusters.
func (m *Member) checkVote(ctx context.Context, vote bootstrapVote) error {
	if !vote.Forced {
		select {
		case <-time.After(time.Until(m.listenUntil)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return m.identity.get().canVote(vote)
}

func (m *Member) handleVote(_ context.Context, b []byte) ([]byte, error) {
	var vote bootstrapVote
	if err := json.Unmarshal(b, &vote); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(vote.Servers, func(s Server) bool { return s.RaftID == m.RaftID() }) {
		return nil, errors.New("the node is not one of the voters of that cluster")
	}
	return nil, m.identity.vote(vote)
}

// InitCluster forms a new cluster of the nodes that wait for one, whatever number of voters they expect. Only nodes that gossip
// has found take part, and no read replicas. InitCluster can be called on any of them.
//
// The error is a [fault.ErrConflict] if this node or one of the others is a member of a cluster, or has heard of one. The
// parameter force forms a new cluster beside those that the nodes have heard of.
func (m *Member) InitCluster(ctx context.Context, force bool) (clusterID string, voters []Server, err error) {
	if id := m.ClusterID(); id != "" {
		return "", nil, refusef("this node is a member of cluster %s already", id)
	}
	request, err := json.Marshal(force)
	if err != nil {
		return "", nil, err
	}
	waiting := m.waitingVoters()
	if len(waiting) == 0 {
		return "", nil, refusef("only read replicas wait for a cluster, and they can't form one")
	}
	// One node forms the cluster, also if two operators ask different nodes.
	var answer []byte
	if first := waiting[0]; first.RaftID == m.RaftID() {
		answer, err = m.handleInit(ctx, request)
	} else if answer, err = m.Call(ctx, first.RaftID, callInit, request); err != nil {
		err = refusef("node %q at %s must form the cluster: %w", first.Name, first.PeerAddr, err)
	}
	if err != nil {
		return "", nil, err
	}
	var vote bootstrapVote
	err = json.Unmarshal(answer, &vote)
	return vote.ClusterID, vote.Servers, err
}

// waitingVoters returns the nodes that can form a cluster, sorted by their Raft ids.
func (m *Member) waitingVoters() []gossipNode {
	nodes := slices.DeleteFunc(m.gossip.aliveNodes(), func(n gossipNode) bool { return n.ClusterID != "" || n.NonVoter })
	sortByID(nodes)
	return nodes[:min(len(nodes), maxInitialVoters)]
}

func (m *Member) handleInit(ctx context.Context, b []byte) ([]byte, error) {
	var force bool
	if err := json.Unmarshal(b, &force); err != nil {
		return nil, err
	}
	m.findMu.Lock()
	defer m.findMu.Unlock()
	waiting := m.waitingVoters()
	self := slices.IndexFunc(waiting, func(n gossipNode) bool { return n.RaftID == m.RaftID() })
	if self < 0 {
		return nil, refusef("node %q does not wait for a cluster any more", m.config.Name)
	}
	waiting[0], waiting[self] = waiting[self], waiting[0] // After a restart, the first voter continues.
	vote, err := m.formCluster(ctx, waiting, force)
	if err != nil {
		return nil, err
	}
	return json.Marshal(vote)
}

// electOnlyVoter starts an election if this node is the only voter. Otherwise it would first wait up to a second for the
// heartbeats of a leader that can't exist.
func (m *Member) electOnlyVoter() error {
	voters := m.voters()
	if len(voters) != 1 || voters[0].ID != raft.ServerID(m.RaftID()) {
		return nil
	}
	// Raft checks the heartbeats immediately when its timeout becomes shorter.
	config := m.raft.ReloadableConfig()
	timeout := config.HeartbeatTimeout
	config.HeartbeatTimeout -= time.Millisecond
	if err := m.raft.ReloadConfig(config); err != nil {
		return err
	}
	config.HeartbeatTimeout = timeout
	return m.raft.ReloadConfig(config)
}
