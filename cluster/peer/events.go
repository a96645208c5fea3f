package peer

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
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

// Run is one run of the binary on a node.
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

	// missedChecks and passedChecks are how many checks a server must miss or pass until the leader records that it is
	// unreachable or reachable again.
	missedChecks = 3
	passedChecks = 5

	// maxEventString limits the bytes of a string in an event whose length is not limited otherwise.
	maxEventString = 200
)

// eventRecorder writes the events of the cluster to the log.
type eventRecorder struct {
	raft           *raftNode
	gossip         *gossip
	leadership     *leadership
	directory      *directory
	contactTracker *contactTracker
	transferrer    *transferrer
	proposer       *proposer
	membership     *membership
	voterManager   *voterManager
	process        Run
	events         EventLog
	log            *slog.Logger

	recoveredFrom string // see [identityRecord]
}

// run records what has happened to the cluster, until ctx ends. It compares what this leader sees with the recorded
// events. So it also records what happened while there was no leader, or what the previous leader could not record.
func (r *eventRecorder) run(ctx context.Context) {
	for r.events != nil {
		interval := checkInterval
		if r.leadership.ReadyTerm() == 0 {
			interval = eventInterval
		} else if err := r.recordMissingEvents(ctx); err != nil && ctx.Err() == nil {
			r.log.Debug("events of the cluster could not be recorded yet", "error", err)
		}
		if !concurrent.Sleep(ctx, interval) {
			return
		}
	}
}

func (r *eventRecorder) recordMissingEvents(ctx context.Context) error {
	recorded := r.events.ClusterEvents()
	observed := r.observe()
	missing := observed.missingEvents(recorded)
	if observed.term == 0 || len(missing) == 0 {
		return nil
	}
	after := recorded.Recorded()
	command, err := r.events.EncodeEvents(&after, missing...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	_, err = r.proposer.ProposeAsLeader(ctx, EncodedCommand{Data: command, Version: 1})
	return err
}

// RecordStop records that this node is about to stop. It does nothing if there is no leader or no quorum.
func (r *eventRecorder) RecordStop(ctx context.Context) {
	leader, _ := r.leadership.Leader()
	voters := r.raft.voters()
	alive := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool { return !r.gossip.isAlive(string(s.ID)) })
	if r.events == nil || leader == "" || len(alive) <= len(voters)/2 {
		return
	}
	run := r.process
	command, err := r.events.EncodeEvents(nil, store.ClusterEvent{
		Type: store.NodeStopped, Node: r.directory.self.Name, RaftID: r.raft.id, Version: shorten(run.Version),
		StartedAt: run.StartedAt.UTC(),
	})
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, stopEventTimeout)
		defer cancel()
		_, err = r.proposer.Propose(ctx, EncodedCommand{Data: command, Version: 1})
	}
	if err != nil {
		r.log.Debug("the stop of this node could not be recorded", "error", err)
	}
}

// hasStopped reports whether a node has recorded its stop, and has not started since.
func (r *eventRecorder) hasStopped(id raft.ServerID) bool {
	if r.events == nil {
		return false
	}
	last, _ := r.events.ClusterEvents().Latest(string(id), store.NodeStarted, store.NodeStopped)
	return last.Type == store.NodeStopped
}

// observation is what a leader knows of the cluster.
type observation struct {
	term           uint64
	leader         Server
	transferNotice transferNotice
	servers        []observedServer
	removals       *removals

	recoveredFrom string // the former cluster, if this leader has formed its cluster by a recovery
}

type observedServer struct {
	id    raft.ServerID
	name  string
	voter bool
	run   Run // zero if the server has not responded to this leader yet

	// Since when the server has not responded, and since when it has been healthy. One of them is zero, or both.
	unresponsiveSince, healthySince time.Time

	lastResponse time.Time // zero if the server has not responded to this leader yet
}

func (r *eventRecorder) observe() observation {
	o := observation{
		term: r.leadership.ReadyTerm(), leader: r.directory.self, removals: &r.membership.removals, recoveredFrom: r.recoveredFrom,
	}
	if h := r.transferrer.transferNotice.Load(); h != nil && time.Since(h.at) < transferNoticeValidity {
		o.transferNotice = *h
	}
	health := r.voterManager.health.Load()
	for _, s := range r.raft.servers() {
		server := observedServer{id: s.ID, name: r.directory.nameOf(string(s.ID)), voter: s.Suffrage == raft.Voter}
		last, responded := r.contactTracker.lastStatus(s.ID)
		server.run, server.lastResponse = last.Run, last.at
		if !responded {
			last.at = r.contactTracker.begun()
		}
		if last.age() > missedChecks*checkInterval {
			server.unresponsiveSince = last.at
		} else if health != nil && health.Servers[s.ID] != nil {
			h := health.Servers[s.ID].Health
			if h.Healthy && time.Since(h.StableSince) > passedChecks*checkInterval {
				server.healthySince = h.StableSince
			}
		}
		o.servers = append(o.servers, server)
	}
	return o
}

// missingEvents returns the events that explain the difference between the recorded events and the observation.
func (o observation) missingEvents(recorded store.ClusterEvents) (missing []store.ClusterEvent) {
	last, _ := recorded.Latest("", store.Recovered)
	recovered := o.recoveredFrom != "" && o.recoveredFrom != last.PreviousCluster
	if recovered {
		missing = append(missing, store.ClusterEvent{
			Type: store.Recovered, Node: o.leader.Name, RaftID: o.leader.RaftID, PreviousCluster: o.recoveredFrom,
		})
	}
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
			if recovered {
				why = removal{store.CauseOperator, "the cluster was recovered without it"}
			}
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
	case o.transferNotice.Term == previous.Term:
		e.Cause, e.Reason = store.CauseTransferred, shorten(o.transferNotice.Reason)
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

	known, _ := recorded.Latest(id, store.NodeStarted, store.NodeStopped) // A short run may have recorded its stop already.
	if !s.run.StartedAt.IsZero() && !s.run.StartedAt.Equal(known.StartedAt) {
		add(s.run.startEvent())
		return missing
	}
	last, _ := recorded.Latest(id, store.NodeStarted, store.NodeStopped, store.NodeUnreachable, store.NodeReachable)
	switch {
	case !s.unresponsiveSince.IsZero() && last.Type != store.NodeStopped && last.Type != store.NodeUnreachable:
		add(store.ClusterEvent{Type: store.NodeUnreachable, LastSeen: s.lastResponse.UTC()})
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

func shorten(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxEventString)], "")
}
