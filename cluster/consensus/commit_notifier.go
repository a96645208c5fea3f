package consensus

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// commitTimeout is the least time after which Raft sends an idle follower the commit index. The
	// notices make these messages unnecessary in most cases, and each wakes up two idle nodes.
	commitTimeout = 2 * time.Second

	// firstRepeatDelay is how long a follower has to accept a notice before it gets it again. The
	// delay doubles up to commitTimeout, and then Raft's own message is due.
	firstRepeatDelay = 5 * time.Millisecond
)

// commitNotifier tells the followers immediately that an entry is committed.
//
// Raft tells them with the next entry, or only after [commitTimeout] if there is none. Until then,
// a client that wrote on one node might not find its write on another. So the notifier sends a
// notice with the same content as Raft's message: an AppendEntries request without entries. It
// repeats a notice that is lost, or that a follower refuses because it lacks the entry.
type commitNotifier struct {
	node *Node
	due  chan struct{} // has a value if the followers need a notice

	// appendEntries sends a request once.
	appendEntries func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error

	// Used only by run.
	followers  map[string]*notifiedFollower // by Raft id
	generation uint64                       // counts the wake-ups; each follower must accept a notice for the last
	sending    sync.WaitGroup
}

type notifiedFollower struct {
	accepted atomic.Uint64 // the generation of the last notice that it has accepted
	inFlight atomic.Int32  // notices without a response
}

// wake makes a ready leader send its commit index to all followers. It does not block.
func (n *commitNotifier) wake() {
	if n.node.ReadyTerm() != 0 {
		concurrent.Notify(n.due)
	}
}

func (n *commitNotifier) run(ctx context.Context) {
	defer n.sending.Wait()
	n.followers = map[string]*notifiedFollower{}
	var repeat <-chan time.Time
	delays := backoff.New(firstRepeatDelay, commitTimeout).WithJitter(0)
	for {
		// A follower has one notice in flight. A repetition may add a second, in case the first is
		// lost.
		maxInFlight := int32(1)
		select {
		case <-n.due:
			n.generation++
			delays.Reset()
		case <-repeat:
			maxInFlight = 2
		case <-ctx.Done():
			return
		}

		anyMissing := n.notify(maxInFlight)
		repeat = nil
		if delay := delays.Next(); anyMissing && delay < commitTimeout {
			repeat = time.After(delay)
		}
	}
}

// notify sends a notice to the followers that have accepted none in this generation. It reports
// whether there are any.
func (n *commitNotifier) notify(maxInFlight int32) (anyMissing bool) {
	request := n.notice()
	if request == nil {
		return false
	}
	members := n.node.peers.Members()
	n.updateFollowers(members)
	for _, m := range members {
		follower, isFollower := n.followers[m.RaftID]
		if !isFollower || follower.accepted.Load() == n.generation {
			continue
		}
		anyMissing = true
		if follower.inFlight.Load() < maxInFlight {
			n.send(request, m, follower)
		}
	}
	return anyMissing
}

// notice returns a request with the commit index, or nil if this node need not or must not send it.
func (n *commitNotifier) notice() *raft.AppendEntriesRequest {
	// The commit index must belong to the term, so the term is read before and after it.
	term := n.node.ReadyTerm()
	committed := n.node.raft.CommitIndex()
	if term == 0 || n.node.ReadyTerm() != term {
		return nil
	}
	if n.node.raft.LastIndex() > committed {
		// A later entry is being replicated. Its request, or the notice after its commit, carries
		// the commit index.
		return nil
	}
	return &raft.AppendEntriesRequest{
		RPCHeader:         n.node.rpcHeader(),
		Term:              term,
		PrevLogEntry:      committed,
		PrevLogTerm:       term, // A ready leader has committed an entry of its own term.
		LeaderCommitIndex: committed,
	}
}

// updateFollowers makes n.followers have an entry for each member but this node, and no others.
func (n *commitNotifier) updateFollowers(members []peer.Member) {
	maps.DeleteFunc(n.followers, func(id string, _ *notifiedFollower) bool {
		return !slices.ContainsFunc(members, func(m peer.Member) bool { return m.RaftID == id })
	})
	for _, m := range members {
		if m.RaftID != n.node.id && n.followers[m.RaftID] == nil {
			n.followers[m.RaftID] = new(notifiedFollower)
		}
	}
}

// send sends a notice in the background.
func (n *commitNotifier) send(request *raft.AppendEntriesRequest, to peer.Member, follower *notifiedFollower) {
	generation := n.generation
	follower.inFlight.Add(1)
	n.sending.Go(func() {
		defer follower.inFlight.Add(-1)
		var response raft.AppendEntriesResponse
		err := n.appendEntries(raft.ServerID(to.RaftID), to.RaftAddress(), request, &response)
		if err == nil && response.Success {
			follower.accepted.Store(generation)
		}
	})
}

// notifyingMachine is a state machine that reports the entries that it has applied.
type notifyingMachine struct {
	StateMachine
	node *Node
}

func (n notifyingMachine) ApplyBatch(entries []*raft.Log) []any {
	n.node.commits.applying.Store(true)
	responses := n.StateMachine.ApplyBatch(entries)
	n.node.commits.applying.Store(false)

	n.node.notifier.wake()
	concurrent.Notify(n.node.logGrown)
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type == raft.LogConfiguration }) {
		n.node.peers.Wake()
	}
	return responses
}
