package peer

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
)

// maxEvents is how many events a node keeps.
const maxEvents = 500

// eventLog keeps the changes that a [Table] has shown. The lock of the table protects it.
type eventLog struct {
	self string // the Raft id of this node
	log  *slog.Logger

	all          []api.ClusterEvent
	lastElection api.ClusterEvent
	elections    uint64
	members      []Member // nil until this node has caught up
}

// Events returns the latest 500 elections and changes of members that this process has seen, the
// oldest first. They begin with the starts of the nodes that were running, and with the election of
// their leader.
func (t *Table) Events() []api.ClusterEvent {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(t.events.all), func(a, b api.ClusterEvent) int {
		return a.Time.Compare(b.Time)
	})
}

// Elections returns how many leaders this process has seen after the first one.
func (t *Table) Elections() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.events.elections
}

func (l *eventLog) add(about Entry, event api.ClusterEvent) api.ClusterEvent {
	event.Node = about.CurrentName()
	event.RaftID = about.RaftID
	event.Time = cmp.Or(event.Time, time.Now()).UTC()
	l.all = append(l.all[max(len(l.all)+1-maxEvents, 0):], event)
	return event
}

// recordResult adds the events that the result of a request shows.
// The leader also logs which members come and go.
func (l *eventLog) recordResult(before, after Entry, entries map[string]Entry) {
	log := func(level slog.Level, message string, args ...any) {
		if entries[l.self].Leads() && after.RaftID != l.self {
			//nolint:sloglint // The callers pass constants.
			l.log.With("node", after.CurrentName()).Log(context.Background(), level, message, args...)
		}
	}

	returned := before.Unreachable() && after.Responds()
	becameUnreachable := after.Unreachable() && !before.Unreachable()
	switch {
	case !after.Status.StartedAt.Equal(before.Status.StartedAt):
		l.add(after, startEvent(before, after.Status))
	case returned:
		l.add(after, api.ClusterEvent{Type: api.EventReachable})
	case becameUnreachable && !after.Status.Stopping:
		l.add(after, api.ClusterEvent{
			Type:     api.EventUnreachable,
			Reason:   DescribeError(after.Err),
			LastSeen: after.RespondedAt.UTC(),
		})
		log(slog.LevelWarn, "node is unreachable", "error", DescribeError(after.Err))
	}
	if returned {
		log(slog.LevelInfo, "node is reachable again")
	}
	if after.Status.Stopping && !before.Status.Stopping {
		l.add(after, api.ClusterEvent{Type: api.EventStopped, Version: after.Status.Version})
		log(slog.LevelInfo, "node shut down")
	}

	isLeader := after.Leads() && after.Status.Leader == after.RaftID
	if isLeader && after.Status.Term > l.lastElection.Term {
		l.addElection(after, entries[l.lastElection.RaftID].Status.Transfer)
	}
}

func startEvent(before Entry, started Status) api.ClusterEvent {
	event := api.ClusterEvent{
		Type:            api.EventStarted,
		Time:            started.StartedAt,
		Version:         started.Version,
		PreviousVersion: before.Status.Version,
		LastSeen:        before.RespondedAt.UTC(),
	}
	if before.Status.Stopping {
		event.Cause = api.CauseAfterStop
	} else if !before.RespondedAt.IsZero() {
		event.Cause = api.CauseAfterCrash
	}
	return event
}

// addElection adds the election of a leader. The transfer is the last one that the previous leader
// has announced, or nil.
func (l *eventLog) addElection(leader Entry, transfer *Transfer) {
	event := api.ClusterEvent{Type: api.EventElected, Time: leader.Status.LeaderSince, Term: leader.Status.Term}
	if l.lastElection.Term > 0 {
		l.elections++
		event.PreviousLeader = l.lastElection.Node
		event.Cause = api.CauseLost
	}
	if transfer != nil && transfer.Term == l.lastElection.Term {
		event.Cause = api.CauseTransferred
		event.Reason = transfer.Reason
	}
	l.lastElection = l.add(leader, event)
}

// recordMembers adds the changes of the configuration.
// It ignores the old changes that a new node finds in the log while it catches up.
func (l *eventLog) recordMembers(members []Member, caughtUp bool) {
	if l.members == nil {
		if self, _ := FindMember(members, l.self); caughtUp || self.Voter {
			l.members = members
		}
		return
	}

	add := func(m Member, eventType string) {
		l.add(Entry{Member: m}, api.ClusterEvent{Type: eventType})
	}
	for _, m := range members {
		was, ok := FindMember(l.members, m.RaftID)
		switch {
		case !ok:
			add(m, api.EventJoined)
		case m.Voter && !was.Voter:
			add(m, api.EventBecameVoter)
		case !m.Voter && was.Voter:
			add(m, api.EventLostVote)
		}
	}
	for _, was := range l.members {
		if _, ok := FindMember(members, was.RaftID); !ok {
			add(was, api.EventRemoved)
		}
	}
	l.members = members
}
