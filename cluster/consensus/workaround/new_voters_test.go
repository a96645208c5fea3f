package workaround

import "testing"

func TestVoterWithAnOldConfigurationVotesForANewVoter(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		w.start(n1, withoutElections)
		unknown, other := w.peer(n4), w.peer(n2)
		if preVote, vote := unknown.askForVote(2, position{1, 1}); preVote || vote {
			t.Errorf("a node with the same log, which is no member, gets the pre-vote: %t, the vote: %t, want neither",
				preVote, vote)
		}
		if preVote, vote := unknown.askForVote(2, position{1, 3}); !preVote || !vote {
			t.Errorf("a node with a more recent log gets the pre-vote: %t, the vote: %t, want both", preVote, vote)
		}
		if _, vote := other.askForVote(2, position{1, 3}); vote {
			t.Error("the node has voted twice in a term")
		}
	})
}
