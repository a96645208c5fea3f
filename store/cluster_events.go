package store

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store/table"
)

// MaxClusterEvents is how many events of the cluster are kept.
const MaxClusterEvents = 500

// maxClusterEvent limits the encoded size of an event in bytes. All events together must fit into a record of a snapshot.
const maxClusterEvent = 1800

// The types of events, with the fields that they have in addition to Node and RaftID.
const (
	LeaderElected   = "leader_elected"   // Cause, Reason, PreviousLeader
	NodeStarted     = "node_started"     // Version, StartedAt, Cause; PreviousVersion and LastSeen of the previous run
	NodeStopped     = "node_stopped"     // Version, StartedAt
	NodeUnreachable = "node_unreachable" // LastSeen, if the node has responded to the same leader before
	NodeReachable   = "node_reachable"
	NodeJoined      = "node_joined" // Cause
	BecameVoter     = "became_voter"
	LostVote        = "lost_vote"    // the node was unreachable for too long, or a new node takes its vote
	NodeRemoved     = "node_removed" // Cause, Reason
	Restored        = "restored"     // Reason; no node
	Recovered       = "recovered"    // PreviousCluster; the node has become the only voter of a new cluster
)

// The causes of events.
const (
	CauseTransferred = "handed_over" // the previous leader transferred its leadership
	CauseLost        = "lost"        // the previous leader failed or lost its quorum

	CauseFirstStart = "first_start" // the node has a new data directory
	CauseAfterStop  = "after_stop"  // the previous run was stopped in an orderly way
	CauseAfterCrash = "after_crash" // the previous run was not

	CauseFormed = "formed" // the node has formed the cluster with others, and was a voter from the start

	CauseOperator  = "operator"
	CauseAutomatic = "automatic"
)

// ClusterEvent is something that happened to the cluster or to one of its nodes. The state machine sets Index, Time and Term.
type ClusterEvent struct {
	Type   string    `json:"type"`
	Index  uint64    `json:"index"`          // of the log entry
	Time   time.Time `json:"time"`           // when the leader proposed the entry, by its clock
	Term   uint64    `json:"term"`           // of the entry
	Node   string    `json:"node,omitempty"` // name
	RaftID string    `json:"raft_id,omitempty"`

	Cause     string    `json:"cause,omitempty"`
	Reason    string    `json:"reason,omitempty"` // for people
	Version   string    `json:"version,omitempty"`
	StartedAt time.Time `json:"started_at,omitzero"` // of the process, by the clock of the node
	LastSeen  time.Time `json:"last_seen,omitzero"`

	PreviousLeader  string `json:"previous_leader,omitempty"` // name
	PreviousVersion string `json:"previous_version,omitempty"`
	PreviousCluster string `json:"previous_cluster,omitempty"` // id
}

// ClusterEvents holds the newest events of the cluster, and counts all of them.
//
// A value is immutable: its methods return a changed copy.
type ClusterEvents struct {
	record clusterEventsRecord
	hash   codec.Hash
}

// clusterEventsRecord is the encoded form of [ClusterEvents], in snapshots and in the checkpoint.
type clusterEventsRecord struct {
	Recorded  uint64         `json:"recorded"`  // number of events since the cluster was formed
	Elections uint64         `json:"elections"` // number of those that are leader_elected
	Events    []ClusterEvent `json:"events"`    // oldest first; never changed in place
}

// Events returns the events of the cluster.
func (s State) Events() ClusterEvents { return Get[ClusterEvents](&s) }

// Recorded returns the number of events since the cluster was formed, including those that are not kept any more.
func (e ClusterEvents) Recorded() uint64 { return e.record.Recorded }

// Elections returns the number of leaders since the cluster was formed.
func (e ClusterEvents) Elections() uint64 { return e.record.Elections }

// ElectionsOf returns how many elections a node has won, among the events that are kept.
func (e ClusterEvents) ElectionsOf(raftID string) (won int) {
	for _, event := range e.record.Events {
		if event.Type == LeaderElected && event.RaftID == raftID {
			won++
		}
	}
	return won
}

// All returns the events, the oldest first. The caller must not change them.
func (e ClusterEvents) All() []ClusterEvent { return e.record.Events }

// Hash returns the part of the state's hash. It is zero if there were no events.
func (e ClusterEvents) Hash() codec.Hash { return e.hash }

// Latest returns the newest event of some types about a node, or about any node if raftID is empty.
func (e ClusterEvents) Latest(raftID string, types ...string) (ClusterEvent, bool) {
	for _, event := range slices.Backward(e.record.Events) {
		if (raftID == "" || event.RaftID == raftID) && slices.Contains(types, event.Type) {
			return event, true
		}
	}
	return ClusterEvent{}, false
}

// Add adds events. If there are too many, it removes old ones.
func (e ClusterEvents) Add(events ...ClusterEvent) ClusterEvents {
	r := e.record
	r.Events = slices.Concat(r.Events, events)
	r.Recorded += uint64(len(events))
	for _, event := range events {
		if event.Type == LeaderElected {
			r.Elections++
		}
	}
	for len(r.Events) > MaxClusterEvents {
		r.Events = removeMostFrequent(r.Events)
	}
	return newClusterEvents(r)
}

// removeMostFrequent removes the oldest event of the type and node that has the most events. So a node that restarts all the
// time does not displace the events of the others, and the last start of each node stays known.
func removeMostFrequent(events []ClusterEvent) []ClusterEvent {
	type kind struct {
		event  string
		raftID string
	}
	counts := map[kind]int{}
	for _, e := range events {
		counts[kind{e.Type, e.RaftID}]++
	}
	oldest, most := 0, 0
	for i, e := range events {
		if n := counts[kind{e.Type, e.RaftID}]; n > most {
			oldest, most = i, n
		}
	}
	return slices.Delete(events, oldest, oldest+1)
}

func newClusterEvents(r clusterEventsRecord) ClusterEvents {
	e := ClusterEvents{record: r}
	if r.Recorded > 0 {
		e.hash.AddBytes(r.appendTo([]byte("#events\x00")))
	}
	return e
}

// appendTo appends what the hash covers to b. That is not the JSON, because another version of Go may write it differently.
// Nodes with different versions would then take their states for corrupted.
func (r clusterEventsRecord) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, r.Recorded)
	b = binary.BigEndian.AppendUint64(b, r.Elections)
	for _, e := range r.Events {
		b = binary.BigEndian.AppendUint64(b, e.Index)
		b = binary.BigEndian.AppendUint64(b, e.Term)
		for _, at := range []time.Time{e.Time, e.StartedAt, e.LastSeen} {
			b = binary.BigEndian.AppendUint64(b, uint64(at.Unix()))
			b = binary.BigEndian.AppendUint32(b, uint32(at.Nanosecond()))
		}
		for _, text := range []string{
			e.Type, e.Node, e.RaftID, e.Cause, e.Reason, e.Version, e.PreviousLeader, e.PreviousVersion, e.PreviousCluster,
		} {
			b = binary.AppendUvarint(b, uint64(len(text)))
			b = append(b, text...)
		}
	}
	return b
}

// clusterEventsKey is the key of the only record.
const clusterEventsKey = "events"

// Segments implements [table.Content].
func (e ClusterEvents) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		if e.record.Recorded > 0 {
			yield([]byte(clusterEventsKey), e.encode())
		}
	})
}

func (e ClusterEvents) encode() []byte {
	b, err := json.Marshal(e.record)
	if err != nil {
		panic(err) // impossible: Validate has checked the times
	}
	return b
}

// Load implements [Loadable].
func (e ClusterEvents) Load(key, value []byte) (ClusterEvents, error) {
	if string(key) != clusterEventsKey {
		return e, fmt.Errorf("the key %q is invalid", key)
	}
	var r clusterEventsRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return ClusterEvents{}, fmt.Errorf("read the events of the cluster: %w", err)
	}
	if len(r.Events) > MaxClusterEvents {
		return ClusterEvents{}, fmt.Errorf("there are %d events of the cluster instead of at most %d", len(r.Events), MaxClusterEvents)
	}
	return newClusterEvents(r), nil
}

// Validate returns an error if the event has no type or is too large.
func (e ClusterEvent) Validate() error {
	b, err := json.Marshal(e)
	switch {
	case err != nil:
		return err
	case e.Type == "":
		return errors.New("an event of the cluster has no type")
	case len(b) > maxClusterEvent:
		return fmt.Errorf("an event of the cluster has %d bytes instead of at most %d", len(b), maxClusterEvent)
	}
	return nil
}
