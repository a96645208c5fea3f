package workaround

// Resign ends this node's leadership in a term: the transport sends no more heartbeats and entries
// in that term. The followers then elect another leader, and Raft steps down after
// [LeaderLeaseTimeout]. To Raft this looks like a partition, so it is safe at any time.
//
// Raft itself can only transfer a leadership, for which the next leader needs the whole log. A
// leader whose entries are lost on the network would stay the leader as long as its heartbeats
// pass.
func (t *Transport) Resign(term uint64) { t.resignedTerm.Store(term) }

// HasResigned reports whether the last call of [Transport.Resign] was for a term.
func (t *Transport) HasResigned(term uint64) bool {
	return term != 0 && t.resignedTerm.Load() == term
}
