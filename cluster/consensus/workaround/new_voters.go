package workaround

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"
)

// acceptNewVoter lets Raft vote for a candidate whose promotion this node has missed.
//
// Raft refuses candidates that are not voters in its own configuration (hashicorp/raft 526). After
// the loss of the old voters, a majority could be running and elect no leader. Section 4.1 of
// Ongaro's dissertation requires such votes, and shows that they are safe: the candidate counts
// them by its own configuration.
//
// Raft uses the ID in the header for that check only, and stores the vote by the address. So a
// candidate with a more recent log gets the ID of a known voter. A node that was removed has no
// such log.
func (t *Transport) acceptNewVoter(candidate *raft.RPCHeader, lastTerm, lastIndex uint64) {
	servers := t.servers()
	voter := slices.IndexFunc(servers, func(s raft.Server) bool { return s.Suffrage == raft.Voter })
	moreRecent := cmp.Or(
		cmp.Compare(lastTerm, LastTerm(t.raft)),
		cmp.Compare(lastIndex, t.raft.LastIndex()),
	) > 0
	if voter >= 0 && moreRecent {
		candidate.ID = []byte(servers[voter].ID)
	}
}
