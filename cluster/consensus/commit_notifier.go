package consensus

import (
	"context"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// commitNotifier tells the followers immediately that an entry is committed.
//
// Raft tells them with the next entry, or up to 100 ms later if there is none. Until then, a client
// that wrote on one node might not find its write on another. A shorter CommitTimeout would send
// empty messages all the time. The notifier sends one message per commit, with the same content as
// Raft's: an AppendEntries request without entries. A follower that does not have the entry refuses
// the request. The response is ignored.
type commitNotifier struct {
	node    *Node
	pending chan raft.Log // the newest committed entry that was not sent yet
	sending sync.WaitGroup
	busy    sync.Map // the keys are the followers that have not responded to the last notification
}

// committed is called on the goroutine on which Raft applies entries. It must not block.
func (n *commitNotifier) committed(index, term uint64) {
	if n.node.readyTerm.Load() != term {
		return
	}
	select { // Discard an older entry. No other goroutine sends, so the channel has room afterwards.
	case <-n.pending:
	default:
	}
	n.pending <- raft.Log{Index: index, Term: term}
}

func (n *commitNotifier) run(ctx context.Context) {
	defer n.sending.Wait()
	for {
		select {
		case entry := <-n.pending:
			// If the log has a later entry, the request with that entry tells the followers.
			if n.node.ReadyTerm() == entry.Term && n.node.raft.LastIndex() == entry.Index {
				n.notify(entry)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (n *commitNotifier) notify(entry raft.Log) {
	request := n.request(entry)
	for _, m := range n.node.peers.Members() {
		id := raft.ServerID(m.RaftID)
		if m.RaftID == n.node.id || !n.begin(id) {
			continue
		}
		n.sending.Go(func() {
			defer n.busy.Delete(id)
			// The plain transport does not retry. No retry is needed, because Raft itself sends the
			// commit index with the next entry, or within 100 ms.
			plain := n.node.transport.NetworkTransport
			_ = plain.AppendEntries(id, m.RaftAddress(), request, new(raft.AppendEntriesResponse))
		})
	}
}

func (n *commitNotifier) request(entry raft.Log) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{
		RPCHeader:         n.node.rpcHeader(),
		Term:              entry.Term, // also the current term; see committed
		PrevLogEntry:      entry.Index,
		PrevLogTerm:       entry.Term,
		LeaderCommitIndex: entry.Index,
	}
}

// begin marks a follower as busy. It returns false if the follower has not responded to the last
// notification yet.
func (n *commitNotifier) begin(id raft.ServerID) bool {
	_, busy := n.busy.LoadOrStore(id, true)
	return !busy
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

	last := entries[len(entries)-1]
	n.node.notifier.committed(last.Index, last.Term)
	concurrent.Notify(n.node.logGrown)
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type == raft.LogConfiguration }) {
		n.node.peers.Wake()
	}
	return responses
}
