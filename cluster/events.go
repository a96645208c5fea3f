package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store"
)

// EventLog is the part of the state machine that keeps the events of the cluster. It is used concurrently.
type EventLog interface {
	// ClusterEvents returns the events that this node has applied.
	ClusterEvents() store.ClusterEvents

	// EncodeEvents returns a command that records events. Unless after is nil, the command has no effect if another number of
	// events was recorded before.
	EncodeEvents(after *uint64, events ...store.ClusterEvent) ([]byte, error)
}

// Run is one run of the program on a node.
type Run struct {
	StartedAt time.Time `json:"started_at"` // by the clock of the node
	Version   string    `json:"version"`

	// The previous run with the same data directory. The values are zero if there was none.
	PreviousVersion string    `json:"previous_version,omitempty"`
	PreviousStopped bool      `json:"previous_stopped,omitempty"` // it was stopped in an orderly way
	PreviousSeen    time.Time `json:"previous_seen,omitzero"`     // when it stopped, or when it was last known to run
}

const (
	// eventInterval is how often a new leader checks whether it can record its election. After that, it looks for events as
	// often as it checks the servers.
	eventInterval = 20 * time.Millisecond

	// eventTimeout limits one try to record events. The leader tries again as long as they are missing.
	eventTimeout = 5 * time.Second

	// stopEventTimeout limits how long the record of a stop may delay it.
	stopEventTimeout = 500 * time.Millisecond

	// missedChecks and answeredChecks are how many checks a server must miss or answer until the leader records that it is
	// unreachable or reachable again.
	missedChecks   = 3
	answeredChecks = 5

	// maxEventText limits the bytes of a text in an event whose length is not limited otherwise.
	maxEventText = 200
)

// recordEvents records what has happened to the cluster, until ctx ends. It compares what this leader sees with the recorded
// events. So it also records what happened while there was no leader, or what the previous leader could not record.
func (m *Member) recordEvents(ctx context.Context) {
	for m.config.Events != nil {
		pause := m.config.timing.checkInterval
		if m.ReadyTerm() == 0 {
			pause = eventInterval
		} else if err := m.recordMissingEvents(ctx); err != nil && ctx.Err() == nil {
			m.config.Log.Debug("events of the cluster could not be recorded yet", "error", err)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

func (m *Member) recordMissingEvents(ctx context.Context) error {
	recorded := m.config.Events.ClusterEvents()
	observed := m.observe()
	missing := observed.missingEvents(recorded)
	if observed.term == 0 || len(missing) == 0 {
		return nil
	}
	after := recorded.Recorded()
	command, err := m.config.Events.EncodeEvents(&after, missing...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	_, err = m.ProposeAsLeader(ctx, Command{Data: command, Version: 1})
	return err
}

// RecordStop records that this node is about to stop. It does nothing if there is no leader or no quorum.
func (m *Member) RecordStop(ctx context.Context) {
	leader, _ := m.Leader()
	voters := m.voters()
	alive := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool { return !m.gossip.isAlive(string(s.ID)) })
	if m.config.Events == nil || leader == "" || len(alive) <= len(voters)/2 {
		return
	}
	run := m.config.Run
	command, err := m.config.Events.EncodeEvents(nil, store.ClusterEvent{
		Type: store.NodeStopped, Node: m.config.Name, RaftID: m.RaftID(), Version: shorten(run.Version), StartedAt: run.StartedAt.UTC(),
	})
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, stopEventTimeout)
		defer cancel()
		_, err = m.Propose(ctx, Command{Data: command, Version: 1})
	}
	if err != nil {
		m.config.Log.Debug("the stop of this node could not be recorded", "error", err)
	}
}

// hasStopped reports whether a node has recorded its stop, and has not started since.
func (m *Member) hasStopped(id raft.ServerID) bool {
	if m.config.Events == nil {
		return false
	}
	last, _ := m.config.Events.ClusterEvents().Latest(string(id), store.NodeStarted, store.NodeStopped)
	return last.Type == store.NodeStopped
}

// observation is what a leader knows of the cluster.
type observation struct {
	term     uint64
	leader   Server
	handover handover
	servers  []observedServer
	removals *removals
}

type observedServer struct {
	id    raft.ServerID
	name  string
	voter bool
	run   Run // zero if the server has not answered this leader yet

	// Since when the server has not answered, and since when it has been healthy. One of them is zero, or both.
	silentSince, healthySince time.Time

	lastAnswer time.Time // zero if the server has not answered this leader yet
}

// removals has the reasons why this node has removed servers.
type removals struct {
	mu   sync.Mutex
	byID map[string]removal
}

type removal struct{ cause, reason string }

// add must be called before the server is removed.
func (r *removals) add(id raft.ServerID, cause, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil {
		r.byID = map[string]removal{}
	}
	r.byID[string(id)] = removal{cause, shorten(reason)}
}

func (r *removals) get(id string) removal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

func (m *Member) observe() observation {
	o := observation{term: m.ReadyTerm(), leader: m.self(), removals: &m.removals}
	if h := m.handover.Load(); h != nil && time.Since(h.at) < handoverValidity {
		o.handover = *h
	}
	timing := m.config.timing
	health := m.health.Load()
	for _, s := range m.servers() {
		server := observedServer{id: s.ID, name: m.nameOf(string(s.ID)), voter: s.Suffrage == raft.Voter}
		last, answered := m.contact.lastStatus(s.ID)
		server.run, server.lastAnswer = last.Run, last.at
		if !answered {
			last.at = m.contact.begun()
		}
		if last.age() > missedChecks*timing.checkInterval {
			server.silentSince = last.at
		} else if health != nil && health.Servers[s.ID] != nil {
			h := health.Servers[s.ID].Health
			if h.Healthy && time.Since(h.StableSince) > answeredChecks*timing.checkInterval {
				server.healthySince = h.StableSince
			}
		}
		o.servers = append(o.servers, server)
	}
	return o
}

// missingEvents returns the events that explain the difference between the recorded events and the observation.
func (o observation) missingEvents(recorded store.ClusterEvents) (missing []store.ClusterEvent) {
	if last, ok := recorded.Latest("", store.LeaderElected); !ok || last.Term != o.term {
		missing = append(missing, o.election(last))
	}
	_, formed := recorded.Latest("", store.NodeJoined)
	seen := map[string]bool{}
	for _, s := range o.servers {
		seen[string(s.id)] = true
		missing = append(missing, s.missingEvents(recorded, !formed)...)
	}
	for _, e := range recorded.All() {
		if e.Type != store.NodeJoined || seen[e.RaftID] {
			continue
		}
		seen[e.RaftID] = true
		if last, _ := recorded.Latest(e.RaftID, store.NodeJoined, store.NodeRemoved); last.Type == store.NodeJoined {
			named, _ := recorded.Latest(e.RaftID, store.NodeJoined, store.NodeStarted) // A start may change the name.
			why := o.removals.get(e.RaftID)
			missing = append(missing, store.ClusterEvent{
				Type: store.NodeRemoved, Node: named.Node, RaftID: e.RaftID, Cause: why.cause, Reason: why.reason,
			})
		}
	}
	return missing
}

// election returns the event for the election of this leader.
func (o observation) election(previous store.ClusterEvent) store.ClusterEvent {
	e := store.ClusterEvent{Type: store.LeaderElected, Node: o.leader.Name, RaftID: o.leader.RaftID, PreviousLeader: previous.Node}
	switch {
	case previous.Node == "":
	case o.handover.Term == previous.Term:
		e.Cause, e.Reason = store.CauseHandedOver, shorten(o.handover.Reason)
	default:
		e.Cause = store.CauseLost
	}
	return e
}

// missingEvents returns the events of one server. The parameter forming is true for the first servers of a cluster.
func (s observedServer) missingEvents(recorded store.ClusterEvents, forming bool) (missing []store.ClusterEvent) {
	id := string(s.id)
	add := func(e store.ClusterEvent) {
		e.Node, e.RaftID = s.name, id
		missing = append(missing, e)
	}

	joined, _ := recorded.Latest(id, store.NodeJoined, store.NodeRemoved)
	vote, _ := recorded.Latest(id, store.NodeJoined, store.BecameVoter, store.LostVote)
	isVoter := vote.Cause == store.CauseFormed || vote.Type == store.BecameVoter
	if joined.Type != store.NodeJoined {
		joined = store.ClusterEvent{Type: store.NodeJoined}
		if isVoter = forming && s.voter; isVoter {
			joined.Cause = store.CauseFormed
		}
		add(joined)
	}
	if s.voter && !isVoter {
		add(store.ClusterEvent{Type: store.BecameVoter})
	}
	if !s.voter && isVoter {
		add(store.ClusterEvent{Type: store.LostVote})
	}

	started, _ := recorded.Latest(id, store.NodeStarted)
	if !s.run.StartedAt.IsZero() && !s.run.StartedAt.Equal(started.StartedAt) {
		add(s.run.startEvent())
		return missing
	}
	last, _ := recorded.Latest(id, store.NodeStarted, store.NodeStopped, store.NodeUnreachable, store.NodeReachable)
	switch {
	case !s.silentSince.IsZero() && last.Type != store.NodeStopped && last.Type != store.NodeUnreachable:
		add(store.ClusterEvent{Type: store.NodeUnreachable, LastSeen: s.lastAnswer.UTC()})
	case !s.healthySince.IsZero() && last.Type == store.NodeUnreachable:
		add(store.ClusterEvent{Type: store.NodeReachable})
	}
	return missing
}

func (r Run) startEvent() store.ClusterEvent {
	e := store.ClusterEvent{
		Type: store.NodeStarted, Version: shorten(r.Version), StartedAt: r.StartedAt.UTC(),
		PreviousVersion: shorten(r.PreviousVersion), LastSeen: r.PreviousSeen.UTC(),
	}
	switch {
	case r.PreviousSeen.IsZero():
		e.Cause = store.CauseFirstStart
	case r.PreviousStopped:
		e.Cause = store.CauseAfterStop
	default:
		e.Cause = store.CauseAfterCrash
	}
	return e
}

// callHandover tells a voter that the leader is about to transfer the leadership to it. The request is a [handover].
const callHandover = "handover"

const (
	// handoverTimeout limits how long the announcement may delay the transfer.
	handoverTimeout = 100 * time.Millisecond

	// handoverValidity is how long an announcement counts. The transfer may fail, and the leader may be lost later.
	handoverValidity = 10 * time.Second
)

// handover is an announced transfer of the leadership.
type handover struct {
	Term   uint64 `json:"term"` // of the previous leader
	Reason string `json:"reason,omitempty"`

	at time.Time // when it was announced
}

// announceHandover tells a voter why it becomes the leader, so that it can record the reason. Without an answer, the transfer
// goes on.
func (m *Member) announceHandover(ctx context.Context, to raft.ServerID, reason string) {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	request, err := json.Marshal(handover{Term: m.raft.CurrentTerm(), Reason: reason})
	if err == nil {
		_, err = m.Call(ctx, string(to), callHandover, request)
	}
	if err != nil {
		m.config.Log.Debug("the next leader does not know the reason of the transfer", "error", err)
	}
}

func (m *Member) handleHandover(_ context.Context, request []byte) ([]byte, error) {
	h := &handover{at: time.Now()}
	err := json.Unmarshal(request, h)
	if err == nil {
		m.handover.Store(h)
	}
	return nil, err
}

func shorten(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxEventText)], "")
}

// Health is what the leader knows about the health of the cluster.
type Health struct {
	// FailureTolerance is how many more voters may fail without a loss of the quorum. Only voters count that answer the leader
	// and keep up with the log.
	FailureTolerance int `json:"failure_tolerance"`

	// Healthy has the Raft ids of the nodes that answer the leader and keep up with the log.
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
	answer, err := m.CallLeaderIdempotent(ctx, callHealth, nil)
	if err != nil {
		return h, err
	}
	return h, json.Unmarshal(answer, &h)
}

func (m *Member) handleHealth(context.Context, []byte) ([]byte, error) {
	state := m.health.Load()
	if !m.IsLeader() || state == nil {
		return nil, ErrNotLeader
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
