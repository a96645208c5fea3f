package raftlog

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/hashicorp/raft"
)

var (
	termKey      = []byte("CurrentTerm")
	voteTerm     = []byte(voteTermKey)
	voteReceiver = []byte(voteCandidateKey)
)

// newVoter returns a node that has voted for node-2 in term 7.
func newVoter(t *testing.T) *testNode {
	t.Helper()
	n := newTestNode(t)
	n.use(func(s *Store) {
		stable := s.Stable()
		n.must(errors.Join(stable.SetUint64(termKey, 7), stable.SetUint64(voteTerm, 7)))
		n.must(stable.Set(voteReceiver, []byte("node-2")))
	})
	return n
}

func requireVote(t *testing.T, s *Store) {
	t.Helper()
	term, err1 := s.Stable().GetUint64(termKey)
	votedIn, err2 := s.Stable().GetUint64(voteTerm)
	candidate, err3 := s.Stable().Get(voteReceiver)
	if err := errors.Join(err1, err2, err3); err != nil || term != 7 || votedIn != 7 || string(candidate) != "node-2" {
		t.Errorf("term %d, vote for %q in term %d, %v, want a vote for node-2 in term 7", term, candidate, votedIn, err)
	}
}

func TestVoteSurvivesRestarts(t *testing.T) {
	n := newVoter(t)
	for range 2 {
		n.use(func(s *Store) { requireVote(t, s) })
	}
}

func TestMissingValueHasTheErrorThatRaftExpects(t *testing.T) {
	newTestNode(t).use(func(s *Store) {
		_, err1 := s.Stable().GetUint64(termKey)
		_, err2 := s.Stable().GetUint64(voteTerm)
		_, err3 := s.Stable().Get(voteReceiver)
		for _, err := range []error{err1, err2, err3} {
			if err == nil || err.Error() != "not found" {
				t.Errorf("got error %v, want not found", err)
			}
		}
	})
}

func TestEveryFlippedBitOfTheVoteIsDetected(t *testing.T) {
	n := newVoter(t)
	good, err := os.ReadFile(n.path("raft.db"))
	n.must(err)
	closed := bytes.Index(good, []byte(`"closed"`)) // only in the last version of the record
	if closed < 0 || bytes.Count(good, []byte(`"closed"`)) != 1 {
		t.Fatal("the record was not found")
	}
	start, end := bytes.LastIndex(good[:closed], stableKey), closed+bytes.Index(good[closed:], []byte("}}"))+2
	for at := start; at < end; at++ {
		corrupted := bytes.Clone(good)
		corrupted[at] ^= 1 << (at % 8)
		n.must(os.WriteFile(n.path("raft.db"), corrupted, 0o600))
		n.requireRefusal(errCorrupt, n.path("raft.db"), joinAgain)
	}
	n.must(os.WriteFile(n.path("raft.db"), good, 0o600))
	n.use(func(s *Store) { requireVote(t, s) })
}

func TestCrashWithinVoteKeepsPreviousVote(t *testing.T) {
	n := newVoter(t)
	n.use(func(s *Store) { n.must(s.Stable().SetUint64(voteTerm, 8)) }) // and then Raft would write the candidate
	n.use(func(s *Store) { requireVote(t, s) })
}

func TestCandidateBeforeTermIsAnError(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	if err := s.Stable().Set(voteReceiver, []byte("node-2")); err == nil {
		t.Error("a vote without a term was written")
	}
	n.close(s)
}

func TestNodeDoesNotVoteTwiceInATerm(t *testing.T) {
	n := newTestNode(t)
	for _, test := range []struct {
		candidate string
		granted   bool
	}{{"node-2", true}, {"node-3", false}, {"node-2", true}} {
		s := n.open()
		f := n.startRaft(s, new(testFSM))
		var response raft.RequestVoteResponse
		n.must(f.transport.RequestVote("node-1", f.address, &raft.RequestVoteRequest{
			RPCHeader: rpcHeader(test.candidate), Term: 6, LastLogIndex: 100, LastLogTerm: 5,
		}, &response))
		if response.Granted != test.granted {
			t.Errorf("%s received the vote: %v, want %t", test.candidate, response.Granted, test.granted)
		}
		f.stop()
		n.close(s)
	}
}

// crashingStore loses the candidate of a vote.
type crashingStore struct{ raft.StableStore }

func (s crashingStore) Set(key, value []byte) error {
	if string(key) == voteCandidateKey {
		return errors.New("crashed")
	}
	return s.StableStore.Set(key, value)
}

// The node has voted for node-3 in term 5. It crashes while it votes for node-2 in term 6. Then node-3 requests a vote
// in term 6, without the entries that a majority has acknowledged. With the stable store of raft-boltdb, it would get
// the vote.
func TestCrashWithinVoteDoesNotElectStaleCandidate(t *testing.T) {
	for name, test := range map[string]struct {
		open    func(raft.StableStore) raft.StableStore
		granted bool
	}{
		"hashicorp": {func(s raft.StableStore) raft.StableStore { return s }, true},
		"muster": {func(s raft.StableStore) raft.StableStore {
			stable := &stableStore{writer: new(fileWriter), bolt: s, fatal: &fatalError{report: func(error) {}}}
			if _, err := stable.load(); err != nil {
				t.Fatal(err)
			}
			return stable
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			disk, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
			stable, cluster := test.open(disk), servers("node-1", "node-2", "node-3")
			err := errors.Join(
				raft.BootstrapCluster(raftConfig("node-1"), disk, stable, snapshots, transport(t), cluster),
				disk.StoreLogs(commands(5, 2, 10)),
				stable.SetUint64(voteTerm, 5), stable.Set(voteReceiver, []byte("node-3")))
			if err != nil {
				t.Fatal(err)
			}
			requestVote := func(stable raft.StableStore, candidate string, lastIndex, lastTerm uint64) (granted bool) {
				t.Helper()
				address, own := raft.NewInmemTransport("node-1")
				r, err := raft.NewRaft(raftConfig("node-1"), new(testFSM), disk, stable, snapshots, own)
				if err != nil {
					t.Fatal(err)
				}
				_, peer := raft.NewInmemTransport(raft.ServerAddress(candidate))
				peer.Connect(address, own)
				var response raft.RequestVoteResponse
				request := &raft.RequestVoteRequest{
					RPCHeader: rpcHeader(candidate), Term: 6, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
				}
				if err := errors.Join(peer.RequestVote("node-1", address, request, &response),
					r.Shutdown().Error()); err != nil {
					t.Fatal(err)
				}
				return response.Granted
			}
			if requestVote(crashingStore{test.open(disk)}, "node-2", 10, 5) {
				t.Error("the vote was given, but not written")
			}
			if granted := requestVote(test.open(disk), "node-3", 1, 1); granted != test.granted {
				t.Errorf("the stale candidate received the vote: %v, want %t", granted, test.granted)
			}
			if !test.granted && !requestVote(test.open(disk), "node-2", 10, 5) {
				t.Error("node-2 did not receive the vote")
			}
		})
	}
}
