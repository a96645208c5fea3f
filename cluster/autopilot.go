package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"

	"github.com/musterhq/muster/store"
)

const (
	// maxTrailing is how many log entries a new node may lack and still be promoted: about what a busy cluster writes between
	// two checks.
	maxTrailing = 1000

	// minVoters is the number of voters below which dead voters keep their votes. If one of three voters is dead, the cluster
	// needs both others. With two voters it would need them as well, so taking the vote away would gain nothing.
	minVoters = 3

	// nodeReplica is the type of nonvoters for autopilot.
	nodeReplica autopilot.NodeType = "replica"
)

// runAutopilot decides which servers have a vote while this node is the leader, and removes servers that were replaced.
//
// Package raft-autopilot decides when a server is healthy and stable.
func (m *Member) runAutopilot(ctx context.Context) {
	d := &autopilotDelegate{member: m, remove: func(id raft.ServerID) { m.removeReplaced(ctx, id) }}
	await := func(f raft.Future) error { return m.await(ctx, f) }
	lock := func() error { return m.lockServers(ctx) }
	pilot := autopilot.New(autopilotRaft{m.raft, m, await, lock}, d,
		autopilot.WithUpdateInterval(m.config.timing.checkInterval),
		autopilot.WithReconcileInterval(m.config.timing.checkInterval),
		autopilot.WithPromoter(&promoter{member: m}),
		autopilot.WithLogger(raftLogger(m.config.Log.With("part", "autopilot"))),
	)
	pilot.Start(ctx)
	<-ctx.Done()
	<-pilot.Stop()
	d.removals.Wait()
}

// autopilotRaft is Raft as autopilot sees it: it can only give and take votes.
type autopilotRaft struct {
	*raft.Raft
	member *Member
	await  func(raft.Future) error
	lock   func() error // see [Member.lockServers]
}

// AddVoter promotes a nonvoter. The decision may be two checks old, so it must not add a server that was removed since.
func (r autopilotRaft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	if err := r.lock(); err != nil {
		return indexFuture{err: err}
	}
	defer r.member.unlockServers()
	servers := r.member.servers()
	s, ok := serverIn(servers, id)
	if !ok || s.Suffrage == raft.Voter {
		return indexFuture{err: fmt.Errorf("server %s is no longer a nonvoter", id)}
	}
	change := r.Raft.AddVoter(id, s.Address, 0, enqueueTimeout)
	if err := r.await(change); err != nil {
		return indexFuture{err: err}
	}
	r.member.config.Log.Info("a node became a voter", "node", r.member.nameOf(string(id)), "raft_id", id)
	return indexFuture{index: change.Index()}
}

// DemoteVoter takes the vote of an unreachable voter away. Autopilot may call it twice for one decision.
func (r autopilotRaft) DemoteVoter(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	if err := r.lock(); err != nil {
		return indexFuture{err: err}
	}
	defer r.member.unlockServers()
	servers := r.member.servers()
	if s, ok := serverIn(servers, id); !ok || s.Suffrage != raft.Voter || r.member.answers(id) {
		return indexFuture{}
	}
	silent, _ := r.member.silentFor(id)
	change := r.Raft.DemoteVoter(id, 0, enqueueTimeout)
	if err := r.await(change); err != nil {
		return indexFuture{err: err}
	}
	r.member.config.Log.Warn("an unreachable node has lost its vote, and gets it back when it returns; "+
		"if it will not return, remove it with 'muster cluster remove'",
		"node", r.member.nameOf(string(id)), "raft_id", id, "unreachable_for", silent.Round(time.Second))
	return indexFuture{index: change.Index()}
}

// RemoveServer is called for servers that the delegate does not know. It knows all of them.
func (autopilotRaft) RemoveServer(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	return indexFuture{err: errors.New("autopilot must not remove server " + string(id))}
}

// indexFuture is a [raft.IndexFuture] with a result.
type indexFuture struct {
	index uint64
	err   error
}

func (f indexFuture) Error() error  { return f.err }
func (f indexFuture) Index() uint64 { return f.index }

// autopilotDelegate tells autopilot about the servers. Autopilot removes servers immediately that the delegate does not know
// or calls failed. So the delegate knows all servers of the configuration, and only calls those failed that were replaced.
type autopilotDelegate struct {
	member   *Member
	remove   func(raft.ServerID)
	removals sync.WaitGroup
	removing sync.Mutex // one removal at a time
}

// AutopilotConfig returns the thresholds for promotions and removals.
func (d *autopilotDelegate) AutopilotConfig() *autopilot.Config {
	timing := d.member.config.timing
	return &autopilot.Config{
		CleanupDeadServers:      true,
		LastContactThreshold:    2 * timing.checkInterval,
		MaxTrailingLogs:         maxTrailing,
		ServerStabilizationTime: timing.stabilization,
	}
}

// KnownServers returns all servers of the configuration.
func (d *autopilotDelegate) KnownServers() map[raft.ServerID]*autopilot.Server {
	known := map[raft.ServerID]*autopilot.Server{}
	for _, s := range d.member.servers() {
		server := &autopilot.Server{
			ID: s.ID, Name: serverOf(s).Name, Address: s.Address,
			NodeStatus:  autopilot.NodeAlive,
			RaftVersion: raft.ProtocolVersionMax,
			IsLeader:    string(s.ID) == d.member.RaftID(),
			NodeType:    nodeReplica,
		}
		if s.Suffrage == raft.Voter {
			server.NodeType = autopilot.NodeVoter
		}
		if d.member.isReplaced(s) {
			server.NodeStatus = autopilot.NodeFailed
		}
		known[s.ID] = server
	}
	return known
}

// FetchServerStats checks all servers. A server that does not answer keeps its last status, with a last contact that is that
// much older.
func (d *autopilotDelegate) FetchServerStats(
	ctx context.Context, servers map[raft.ServerID]*autopilot.Server,
) map[raft.ServerID]*autopilot.ServerStats {
	d.member.checkServers(ctx)
	stats := map[raft.ServerID]*autopilot.ServerStats{}
	for id := range servers {
		if last, ok := d.member.contact.lastStatus(id); ok {
			stats[id] = &autopilot.ServerStats{
				LastContact: last.LastContact + last.age(), LastTerm: last.LastTerm, LastIndex: last.LastIndex,
			}
		}
	}
	return stats
}

// NotifyState keeps the state for [Member.Health].
func (d *autopilotDelegate) NotifyState(s *autopilot.State) { d.member.health.Store(s) }

// RemoveFailedServer starts the removal of a server. It must not block.
func (d *autopilotDelegate) RemoveFailedServer(s *autopilot.Server) {
	if !d.removing.TryLock() {
		return // Autopilot calls again.
	}
	d.removals.Go(func() {
		defer d.removing.Unlock()
		d.remove(s.ID)
	})
}

// promoter decides which servers have a vote. A server without a vote stays in the configuration. So a node that returns with
// its disk, after whatever time, gets its vote back. Only an operator or a replacement removes a node, and that is final.
//
// The promoter of autopilot would promote read replicas as well, and new nodes at the start of a leadership.
type promoter struct {
	*autopilot.StablePromoter
	member *Member
}

// CalculatePromotionsAndDemotions returns the promotions, or the next demotion.
//
// A dead voter loses its vote before a new node gets one. In the other order, three voters would become four, of which one is
// dead, and there would be no quorum if the new node stopped as well. A demotion is safe at any time: the cluster needs no
// more of the other voters than before.
func (p *promoter) CalculatePromotionsAndDemotions(c *autopilot.Config, s *autopilot.State) (changes autopilot.RaftChanges) {
	ready := p.readyServers(c, s)
	voters := p.member.voters()
	for _, v := range voters {
		silent, _ := p.member.silentFor(v.ID)
		dead := silent >= p.member.config.DeadAfter && len(voters) > minVoters
		replaceable := silent >= p.member.config.timing.replaceAfter && len(ready) > 0
		if (dead || replaceable) && string(v.ID) != p.member.RaftID() {
			changes.Demotions = []raft.ServerID{v.ID}
			return changes
		}
	}
	if !slices.ContainsFunc(voters, func(v raft.Server) bool { return !p.member.answers(v.ID) }) {
		changes.Promotions = ready
	}
	return changes
}

// readyServers returns the nonvoters that can become voters: they keep up with the log, are no read replicas, and their names
// are not taken.
func (p *promoter) readyServers(c *autopilot.Config, s *autopilot.State) (ready []raft.ServerID) {
	servers := p.member.servers()
	for id, server := range s.Servers {
		if server.State != autopilot.RaftNonVoter || !server.Health.IsStable(time.Now(), c.ServerStabilizationTime) {
			continue
		}
		if last, ok := p.member.contact.lastStatus(id); ok && !last.Replica && !p.member.nameTaken(servers, id) {
			ready = append(ready, id)
		}
	}
	slices.Sort(ready)
	return ready
}

// GetNodeTypes keeps the types that the delegate has set.
func (*promoter) GetNodeTypes(*autopilot.Config, *autopilot.State) map[raft.ServerID]autopilot.NodeType {
	return nil
}

// contacts records when this leader last heard from each server, by an answer to a call or by gossip. A new leader starts
// anew, so an election gives an unreachable node more time.
type contacts struct {
	mu       sync.Mutex
	term     uint64
	since    time.Time // when the leadership began
	seenAt   map[raft.ServerID]time.Time
	statuses map[raft.ServerID]statusReport
}

// statusReport is the last status of a server.
type statusReport struct {
	status
	at time.Time
}

func (r statusReport) age() time.Duration { return time.Since(r.at) }

// begin starts anew for a term.
func (c *contacts) begin(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term, c.since = term, time.Now()
	c.seenAt = map[raft.ServerID]time.Time{}
	c.statuses = map[raft.ServerID]statusReport{}
}

// seen records a sign of life. Without it, a new server would seem unreachable since the start of the leadership.
func (c *contacts) seen(id raft.ServerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seenAt != nil {
		c.seenAt[id] = time.Now()
	}
}

// begun returns when the leadership began.
func (c *contacts) begun() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.since
}

func (c *contacts) answered(id raft.ServerID, st status) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.seenAt[id], c.statuses[id] = now, statusReport{st, now}
}

func (c *contacts) lastStatus(id raft.ServerID) (statusReport, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.statuses[id]
	return r, ok
}

// silentFor returns the time since the last contact with a server in a term, and whether there was one.
func (c *contacts) silentFor(id raft.ServerID, term uint64) (silent time.Duration, ever bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != term {
		return 0, false // This leadership has not begun to count.
	}
	at, ever := c.seenAt[id]
	if !ever {
		at = c.since
	}
	return time.Since(at), ever
}

func (m *Member) silentFor(id raft.ServerID) (silent time.Duration, ever bool) {
	return m.contact.silentFor(id, m.raft.CurrentTerm())
}

// answers reports whether a server has answered one of the last two checks.
func (m *Member) answers(id raft.ServerID) bool {
	last, ok := m.contact.lastStatus(id)
	return ok && last.age() < 2*m.config.timing.checkInterval
}

// unreachable returns the servers that missed two checks, and since when.
func (m *Member) unreachable() map[raft.ServerID]time.Duration {
	unreachable := map[raft.ServerID]time.Duration{}
	for _, s := range m.servers() {
		if silent, _ := m.silentFor(s.ID); silent > 2*m.config.timing.checkInterval {
			unreachable[s.ID] = silent
		}
	}
	return unreachable
}

// checkServers asks all servers for their status. Gossip counts as a contact with those that do not answer.
func (m *Member) checkServers(ctx context.Context) {
	servers := m.servers()
	statuses := m.fetchStatuses(ctx, servers)
	for _, s := range servers {
		if st, ok := statuses[s.ID]; ok {
			m.contact.answered(s.ID, st)
		} else if m.gossip.isAlive(string(s.ID)) {
			m.contact.seen(s.ID)
		}
	}
}

// A node that lost its disk comes back with the same name and a new Raft id. It joins as a new server beside the old one. When
// it has its vote, the old server is removed. Nothing must be stored for that, because the configuration has the names. There,
// only a new server can have the name of another one that is gone; see [Member.newAddress].

// serversNamed returns the servers with a name, except one, in the order in which they joined.
func serversNamed(servers []raft.Server, name string, except raft.ServerID) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		return s.ID == except || name == "" || serverOf(s).Name != name
	})
}

// nameHolder returns a reachable server that has the name of a node that wants to join, or had it until a moment ago.
func (m *Member) nameHolder(name, newID string) (raft.Server, bool) {
	for _, s := range m.servers() {
		if string(s.ID) == newID || name != serverOf(s).Name && name != m.nameOf(string(s.ID)) {
			continue
		}
		if silent, _ := m.silentFor(s.ID); silent < m.config.timing.replaceAfter || m.gossip.isAlive(string(s.ID)) {
			return s, true
		}
	}
	return raft.Server{}, false
}

// nameTaken reports whether another reachable server has the name of a nonvoter. Two voters must not have the same name. Of
// two nonvoters, the one that joined first can get a vote.
func (m *Member) nameTaken(servers []raft.Server, id raft.ServerID) bool {
	own := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
	return own < 0 || slices.ContainsFunc(serversNamed(servers, serverOf(servers[own]).Name, id), func(s raft.Server) bool {
		silent, ever := m.silentFor(s.ID)
		first := slices.Index(servers, s) < own
		return ever && silent < m.config.timing.replaceAfter && (s.Suffrage == raft.Voter || first)
	})
}

// isReplaced reports whether an unreachable server without a vote was replaced: a voter or a read replica with the same name
// answers.
func (m *Member) isReplaced(s raft.Server) bool {
	silent, _ := m.silentFor(s.ID)
	if s.Suffrage == raft.Voter || silent < m.config.timing.replaceAfter {
		return false
	}
	return slices.ContainsFunc(serversNamed(m.servers(), serverOf(s).Name, s.ID), func(other raft.Server) bool {
		last, _ := m.contact.lastStatus(other.ID)
		return m.answers(other.ID) && (other.Suffrage == raft.Voter || last.Replica)
	})
}

// removeReplaced removes a server, if it still counts as replaced.
func (m *Member) removeReplaced(ctx context.Context, id raft.ServerID) {
	if m.lockServers(ctx) != nil {
		return
	}
	defer m.unlockServers()
	servers := m.servers()
	s, ok := serverIn(servers, id)
	if !ok || !m.isReplaced(s) {
		return
	}
	m.removals.add(id, store.CauseAutomatic, "another node has its name")
	log := m.config.Log.With("node", serverOf(s).Name, "raft_id", id)
	if err := m.removeServer(ctx, id); err != nil {
		log.Warn("a node that was replaced could not be removed yet", "error", err)
		return
	}
	log.Info("an unreachable node without a vote was removed, because another node has its name")
}

// addressChange is a new address, name or command version of a server.
type addressChange struct {
	to    Server
	since time.Time
}

// updateAddresses writes new addresses, names and command versions of the servers into the configuration. Gossip is enough
// to reach a server at a new address, but a node that starts may not have gossip yet.
func (m *Member) updateAddresses(ctx context.Context) {
	tick := time.NewTicker(m.config.timing.checkInterval)
	defer tick.Stop()
	changes := map[raft.ServerID]addressChange{}
	for {
		select {
		case <-tick.C:
			m.updateAddress(ctx, changes)
		case <-ctx.Done():
			return
		}
	}
}

// updateAddress writes one change that has been stable for long enough.
func (m *Member) updateAddress(ctx context.Context, changes map[raft.ServerID]addressChange) {
	if m.lockServers(ctx) != nil {
		return
	}
	defer m.unlockServers()
	servers := m.servers()
	for _, s := range servers {
		to, ok := m.newAddress(servers, s)
		if !ok {
			delete(changes, s.ID)
			continue
		}
		if changes[s.ID].to != to {
			changes[s.ID] = addressChange{to, time.Now()}
		}
		if time.Since(changes[s.ID].since) < m.config.timing.addressSettling {
			continue
		}
		// For a voter, AddNonvoter only changes the address.
		if err := m.await(ctx, m.raft.AddNonvoter(s.ID, to.address(), 0, enqueueTimeout)); err != nil {
			m.config.Log.Debug("the new address of a node could not be stored yet", "node", to.Name, "error", err)
			return
		}
		m.config.Log.Info("a node has a new address, name or command version", "raft_id", s.ID, "was", s.Address, "is", to)
		return
	}
}

// newAddress returns the current address of a server, if it differs from the configuration. It keeps the old name while the new
// one belongs to another server, unless that server has a new name as well, for example because two nodes swap their names.
func (m *Member) newAddress(servers []raft.Server, s raft.Server) (Server, bool) {
	if !m.answers(s.ID) {
		return Server{}, false
	}
	last, _ := m.contact.lastStatus(s.ID)
	to := Server{RaftID: string(s.ID), Name: last.Name, PeerAddr: last.PeerAddr, CommandVersion: last.CommandVersion}
	was := serverOf(s)
	if to.Name != was.Name && slices.ContainsFunc(serversNamed(servers, to.Name, s.ID), func(other raft.Server) bool {
		last, _ := m.contact.lastStatus(other.ID)
		return !m.answers(other.ID) || last.Name == to.Name
	}) {
		to.Name = was.Name
	}
	return to, to != was
}
