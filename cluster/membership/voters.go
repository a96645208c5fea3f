package membership

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"

	"github.com/musterhq/muster/internal/fault"
)

const (
	// stabilization is how long a new node must keep up before it becomes a voter, before the multiplier.
	stabilization = 2 * time.Second

	defaultDeadAfter = time.Hour // see [Config.DeadAfter]

	// maxTrailing is how many log entries a new node may lack and still be promoted: about what a busy cluster writes between
	// two checks.
	maxTrailing = 1000

	// minVoters is the number of voters below which dead voters keep their votes. If one of three voters is dead, the cluster
	// needs both others. With two voters it would need them as well, so taking the vote away would gain nothing.
	minVoters = 3

	// nodeReplica is the type of nonvoters for autopilot.
	nodeReplica autopilot.NodeType = "replica"
)

// voterManager decides which servers have a vote. A server without a vote stays in the configuration. So a node that returns with
// its disk, after whatever time, gets its vote back. Only an operator or a replacement removes a node, and that is final.
//
// Package raft-autopilot decides when a server is healthy and stable. Its own promoter would promote read replicas as well,
// and new nodes at the start of a leadership.
type voterManager struct {
	raft           *raftNode
	contactTracker *contactTracker
	membership     *membership
	deadAfter      time.Duration
	log            *slog.Logger

	*autopilot.StablePromoter
	health atomic.Pointer[autopilot.State] // nil unless this node is the leader
}

// run runs autopilot until ctx ends.
func (m *voterManager) run(ctx context.Context) {
	d := &autopilotDelegate{voterManager: m, ctx: ctx}
	running := autopilot.New(autopilotRaft{m.raft.Raft, ctx, m.membership}, d,
		autopilot.WithUpdateInterval(checkInterval),
		autopilot.WithReconcileInterval(checkInterval),
		autopilot.WithPromoter(m),
		autopilot.WithLogger(raftLogger(m.log.With("part", "autopilot"))),
	)
	running.Start(ctx)
	<-ctx.Done()
	<-running.Stop()
	d.removals.Wait()
}

// CalculatePromotionsAndDemotions returns the promotions, or the next demotion.
//
// A dead voter loses its vote before a new node gets one. In the other order, there would be four voters with a dead one
// among them, and no quorum if the new node stopped as well. A demotion is safe at any time: the cluster needs no
// more of the other voters than before.
func (m *voterManager) CalculatePromotionsAndDemotions(c *autopilot.Config, s *autopilot.State) (changes autopilot.RaftChanges) {
	ready := m.readyServers(c, s)
	voters := m.raft.voters()
	for _, v := range voters {
		elapsed, _ := m.contactTracker.sinceContact(v.ID)
		dead := elapsed >= m.deadAfter && len(voters) > minVoters
		replaceable := elapsed >= replaceAfter && len(ready) > 0
		if (dead || replaceable) && string(v.ID) != m.raft.id {
			changes.Demotions = []raft.ServerID{v.ID}
			return changes
		}
	}
	if !slices.ContainsFunc(voters, func(v raft.Server) bool { return !m.contactTracker.responds(v.ID) }) {
		changes.Promotions = ready
	}
	return changes
}

// readyServers returns the nonvoters that can become voters: they keep up with the log, are no read replicas, and their names
// are not taken.
func (m *voterManager) readyServers(c *autopilot.Config, s *autopilot.State) (ready []raft.ServerID) {
	servers := m.raft.servers()
	for id, server := range s.Servers {
		if server.State != autopilot.RaftNonVoter || !server.Health.IsStable(time.Now(), c.ServerStabilizationTime) {
			continue
		}
		if last, ok := m.contactTracker.lastStatus(id); ok && !last.Replica && !m.membership.nameTaken(servers, id) {
			ready = append(ready, id)
		}
	}
	slices.Sort(ready)
	return ready
}

// GetNodeTypes keeps the types that the delegate has set.
func (*voterManager) GetNodeTypes(*autopilot.Config, *autopilot.State) map[raft.ServerID]autopilot.NodeType {
	return nil
}

// autopilotRaft is Raft as autopilot sees it: it can only give and take votes.
type autopilotRaft struct {
	*raft.Raft
	ctx        context.Context // of the leadership
	membership *membership
}

func (r autopilotRaft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	return result{r.membership.promote(r.ctx, id)}
}

func (r autopilotRaft) DemoteVoter(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	return result{r.membership.demote(r.ctx, id)}
}

// RemoveServer is called for servers that the delegate does not know. It knows all of them.
func (autopilotRaft) RemoveServer(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	return result{errors.New("autopilot must not remove server " + string(id))}
}

// result is a [raft.IndexFuture] that is complete. Autopilot does not use the index.
type result struct{ err error }

func (r result) Error() error { return r.err }
func (result) Index() uint64  { return 0 }

// autopilotDelegate tells autopilot about the servers. Autopilot removes servers immediately that the delegate does not know
// or calls failed. So the delegate knows all servers of the configuration, and only calls those failed that were replaced.
type autopilotDelegate struct {
	*voterManager
	ctx      context.Context // of the leadership
	removals sync.WaitGroup
	removing sync.Mutex // one removal at a time
}

// AutopilotConfig returns the thresholds for promotions and removals.
func (d *autopilotDelegate) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		CleanupDeadServers:      true,
		LastContactThreshold:    2 * checkInterval,
		MaxTrailingLogs:         maxTrailing,
		ServerStabilizationTime: d.raft.scaled(stabilization),
	}
}

// KnownServers returns all servers of the configuration.
func (d *autopilotDelegate) KnownServers() map[raft.ServerID]*autopilot.Server {
	known := map[raft.ServerID]*autopilot.Server{}
	for _, s := range d.raft.servers() {
		server := &autopilot.Server{
			ID: s.ID, Name: serverOf(s).Name, Address: s.Address,
			NodeStatus:  autopilot.NodeAlive,
			RaftVersion: raft.ProtocolVersionMax,
			IsLeader:    string(s.ID) == d.raft.id,
			NodeType:    nodeReplica,
		}
		if s.Suffrage == raft.Voter {
			server.NodeType = autopilot.NodeVoter
		}
		if d.membership.isReplaced(s) {
			server.NodeStatus = autopilot.NodeFailed
		}
		known[s.ID] = server
	}
	return known
}

// FetchServerStats checks all servers. A server that does not respond keeps its last status, with a last contact that is that much older.
func (d *autopilotDelegate) FetchServerStats(
	ctx context.Context, servers map[raft.ServerID]*autopilot.Server,
) map[raft.ServerID]*autopilot.ServerStats {
	d.contactTracker.checkServers(ctx)
	stats := map[raft.ServerID]*autopilot.ServerStats{}
	for id := range servers {
		if last, ok := d.contactTracker.lastStatus(id); ok {
			stats[id] = &autopilot.ServerStats{
				LastContact: last.LastContact + last.age(), LastTerm: last.LastTerm, LastIndex: last.LastIndex,
			}
		}
	}
	return stats
}

// NotifyState keeps the state for [Member.Health].
func (d *autopilotDelegate) NotifyState(s *autopilot.State) { d.health.Store(s) }

// RemoveFailedServer starts the removal of a server. It must not block.
func (d *autopilotDelegate) RemoveFailedServer(s *autopilot.Server) {
	if !d.removing.TryLock() {
		return // Autopilot calls again.
	}
	d.removals.Go(func() {
		defer d.removing.Unlock()
		d.membership.removeReplaced(d.ctx, s.ID)
	})
}

// Health is what the leader knows about the health of the cluster.
type Health struct {
	// FailureTolerance is how many more voters may fail without a loss of the quorum. Only voters count that respond to the leader
	// and keep up with the log.
	FailureTolerance int `json:"failure_tolerance"`

	// Healthy has the Raft ids of the nodes that respond to the leader and keep up with the log.
	Healthy []string `json:"healthy"`
}

// callHealth asks the leader for the [Health] of the cluster.
const callHealth = "health"

// Health returns what the leader knows about the health of the cluster. The error is [fault.ErrNoLeader] if there is no
// leader.
func (m *Member) Health(ctx context.Context) (h Health, err error) {
	if m.LeaderName() == "" {
		return h, fault.ErrNoLeader
	}
	response, err := m.CallLeaderIdempotent(ctx, callHealth, nil)
	if err == nil {
		err = json.Unmarshal(response, &h)
	}
	return h, err
}

func (m *voterManager) handleHealth(context.Context, []byte) ([]byte, error) {
	state := m.health.Load()
	if !m.raft.isLeader() || state == nil {
		return nil, fault.ErrNotLeader
	}
	h := Health{FailureTolerance: state.FailureTolerance, Healthy: []string{}}
	for id, s := range state.Servers {
		if s.Health.Healthy {
			h.Healthy = append(h.Healthy, string(id))
		}
	}
	slices.Sort(h.Healthy)
	return json.Marshal(h)
}
