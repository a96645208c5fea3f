package consensus

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// commitTimeout is the least time after which Raft sends an idle follower the commit index. With
	// Raft's default of 50 ms, these messages take a quarter of the CPU time of an idle cluster.
	commitTimeout = 500 * time.Millisecond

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
	generation uint64                       // increases with each value of due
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
	var repeat <-chan time.Time
	var delay time.Duration
	for {
		// A follower has one notice in flight. A repetition may add a second, in case the first is
		// lost.
		maxInFlight := int32(1)
		select {
		case <-n.due:
			n.generation++
			delay = firstRepeatDelay
		case <-repeat:
			maxInFlight = 2
			delay *= 2
		case <-ctx.Done():
			return
		}

		repeat = nil
		if anyMissing := n.notify(maxInFlight); anyMissing && delay < commitTimeout {
			repeat = time.After(delay)
		}
	}
}

// notify sends a notice to the followers that have accepted none in this generation. It reports whether
// there are any.
func (n *commitNotifier) notify(maxInFlight int32) (anyMissing bool) {
	request := n.notice()
	if request == nil {
		return false
	}
	for _, m := range n.currentFollowers() {
		follower := n.followers[m.RaftID]
		if follower.accepted.Load() == n.generation {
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
	term := n.node.ReadyTerm()
	committed := n.node.raft.CommitIndex()
	if term == 0 || n.node.ReadyTerm() != term {
		return nil
	}
	if n.node.raft.LastIndex() > committed {
		return nil // The request with the later entry or its notice tells the followers.
	}
	return &raft.AppendEntriesRequest{
		RPCHeader:         n.node.rpcHeader(),
		Term:              term,
		PrevLogEntry:      committed,
		PrevLogTerm:       term, // A ready leader has committed an entry of its own term.
		LeaderCommitIndex: committed,
	}
}

// currentFollowers returns the other members, and updates n.followers to match.
func (n *commitNotifier) currentFollowers() []peer.Member {
	isSelf := func(m peer.Member) bool { return m.RaftID == n.node.id }
	members := slices.DeleteFunc(slices.Clone(n.node.peers.Members()), isSelf)
	current := make(map[string]*notifiedFollower, len(members))
	for _, m := range members {
		current[m.RaftID] = cmp.Or(n.followers[m.RaftID], new(notifiedFollower))
	}
	n.followers = current
	return members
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
