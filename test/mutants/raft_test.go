package mutants

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/test/patch"
)

// searchTime is how long the simulation may search for a bug. It stops when it has found one.
const searchTime = 20 * time.Minute

// simulationFinds is the simulation, with a part of the failure that it must report.
func simulationFinds(failure string) productTest {
	return productTest{
		dir: "test/simulation", name: "TestConsistencyUnderFaultsInVirtualTime", want: failure, search: searchTime,
		env: []string{fmt.Sprintf("MUSTER_SIMULATE_SECONDS=%.0f", searchTime.Seconds())},
	}
}

// majoritySimulationFinds is like simulationFinds, for the faults that let Raft's heartbeats pass.
func majoritySimulationFinds(failure string) productTest {
	test := simulationFinds(failure)
	test.name = "TestConnectedMajorityKeepsWorking"
	return test
}

func workaroundTest(name string) productTest {
	return productTest{dir: "cluster/consensus/workaround", name: name}
}

func inWorkaround(file, old, replacement string) patch.SourceChange {
	return patch.SourceChange{File: "cluster/consensus/workaround/" + file, Old: old, New: replacement}
}

var raftHandlesHeartbeats = []patch.SourceChange{
	inWorkaround("raft_heartbeats.go", "func (*Transport) SetHeartbeatHandler(func(raft.RPC)) {}", ""),
	inWorkaround("transport.go", "t.NetworkTransport.SetHeartbeatHandler(t.handleHeartbeat)", ""),
}

var neverResigns = patch.SourceChange{File: "cluster/consensus/raft.go", Old: "n.resignation.run,", New: ""}

// raftMutants each take out one workaround for a fault of hashicorp/raft.
var raftMutants = []mutant{
	{
		name: "m16", bug: "heartbeats change the term beside Raft's main loop, so that a late vote makes two leaders",
		// The simulation would mostly stop at a term that falls, which is m17.
		changes: append([]patch.SourceChange{
			{File: "test/simulation/invariants_test.go", Old: "if term < previous {", New: "if false {"},
		}, raftHandlesHeartbeats...),
		tests: []productTest{workaroundTest("TestLateVoteMakesNoSecondLeader"), simulationFinds("two leaders in term")},
	},
	{
		name: "m17", bug: "heartbeats change the term beside Raft's main loop, so that a node stores an old term",
		changes: raftHandlesHeartbeats,
		tests:   []productTest{simulationFinds("")},
	},
	{
		name: "m18", bug: "a leader whose disk hangs stays the leader",
		changes: []patch.SourceChange{
			{File: "cluster/member.go", Old: "ctx, m.failStalled", New: "ctx, func(error) {}"},
			neverResigns,
		},
		tests: []productTest{simulationFinds("a healthy majority takes no writes")},
	},
	{
		name: "m19", bug: "uncommitted entries stay in the log below a snapshot from the leader",
		changes: []patch.SourceChange{
			inWorkaround("log_after_snapshot.go", "return m.log.DeleteRange(first, end)", "_ = first; return nil"),
		},
		tests: []productTest{
			workaroundTest("TestSnapshotReplacesUncommittedEntries"), simulationFinds("never committed"),
		},
	},
	{
		name: "m20", bug: "a follower refuses entries that follow its snapshot",
		changes: []patch.SourceChange{
			inWorkaround("transport.go", "skipCommitted(request, t.raft.AppliedIndex())", ""),
		},
		tests: []productTest{workaroundTest("TestEntriesAfterASnapshotCanBeSentAgain"), simulationFinds("")},
	},
	{
		name: "m21", bug: "a late snapshot replaces a newer state",
		changes: []patch.SourceChange{inWorkaround("incoming_snapshot.go", "if t.tryCommit(request) {", "if false {")},
		tests:   []productTest{workaroundTest("TestLateSnapshotDoesNotReplaceANewerState")},
	},
	{
		name: "m22",
		bug:  "the leadership is transferred by hashicorp/raft, which blocks a later leadership after two failures",
		changes: []patch.SourceChange{{
			File: "cluster/consensus/leadership_transfer.go",
			Old:  "n.transport.TransferLeadership(ctx, n.rpcHeader(), s)",
			New:  "n.await(ctx, n.raft.LeadershipTransferToServer(s.ID, s.Address))",
		}},
		tests: []productTest{{dir: "cluster/consensus", name: "TestFailedTransfersDoNotBlockALaterLeadership"}},
	},
	{
		name: "m23", bug: "Raft's main loop reads a snapshot from the network",
		changes: []patch.SourceChange{
			inWorkaround("transport.go", "t.running.Go(func() { t.receiveSnapshot(rpc, request) })\n\t\treturn",
				"_ = request"),
		},
		tests: []productTest{workaroundTest("TestNodeVotesWhileItReceivesASnapshot")},
	},
	{
		name: "m24", bug: "the pause before the next entries for a node grows to 10 s",
		changes: []patch.SourceChange{inWorkaround("replication_retry.go",
			"return t.retry(id, address, request, response)",
			"return t.NetworkTransport.AppendEntries(id, address, request, response)")},
		tests: []productTest{workaroundTest("TestNodeThatReturnsCatchesUpAtOnce")},
	},
	{
		name: "m25", bug: "the pause before the next snapshot for a node grows to 10 s",
		changes: []patch.SourceChange{inWorkaround("replication_retry.go", "if err != nil {", "if false {")},
		tests:   []productTest{workaroundTest("TestNodeThatReturnsCatchesUpAtOnce")},
	},
	{
		name: "m26", bug: "a request has 10 s, whatever its size",
		changes: []patch.SourceChange{inWorkaround("slow_link_deadlines.go", "c.written += len(b)", "")},
		tests:   []productTest{workaroundTest("TestLargeRequestPassesASlowLink")},
	},
	{
		name: "m27", bug: "the leader steps down before a follower has given up on it",
		changes: []patch.SourceChange{
			inWorkaround("election_timeouts.go", "= HeartbeatTimeout", "= HeartbeatTimeout / 2"),
		},
		tests: []productTest{{dir: "cluster/consensus", name: "TestShortPauseCausesNoElection"}},
	},
	{
		name: "m28", bug: "a voter with an old configuration refuses its vote to new voters",
		changes: []patch.SourceChange{inWorkaround("new_voters.go", "if voter >= 0 &&", "if false &&")},
		tests: []productTest{
			workaroundTest("TestVoterWithAnOldConfigurationVotesForANewVoter"),
			{dir: "cluster/consensus", name: "TestMajorityElectsALeaderThatOneOfThemDoesNotKnow"},
		},
	},
	{
		name: "m29", bug: "a follower applies entries after the last one that the leader has confirmed",
		changes: []patch.SourceChange{inWorkaround("transport.go", "limitCommitIndex(request)", "")},
		tests:   []productTest{workaroundTest("TestFollowerAppliesOnlyEntriesThatTheLeaderHasConfirmed")},
	},
	{
		name: "m30", bug: "a node's own snapshot makes it forget a newer one from the leader",
		changes: []patch.SourceChange{inWorkaround("log_after_snapshot.go", "m.restores.Add(1)", "")},
		tests:   []productTest{workaroundTest("TestOwnSnapshotDoesNotReplaceANewerOneFromTheLeader")},
	},
	{
		name: "m31",
		bug: "a former leader sends heartbeats, and entries that it has read after the next leader has " +
			"changed its log",
		changes: []patch.SourceChange{
			inWorkaround("replication_retry.go", "if !t.leads(request.Term) {", "if false {"),
		},
		tests: []productTest{
			workaroundTest("TestFormerLeaderSendsNoEntries"), workaroundTest("TestFormerLeaderSendsNoHeartbeats"),
		},
	},
	{
		name: "m32", bug: "a candidate whose votes arrive late keeps all other nodes from becoming candidates",
		changes: []patch.SourceChange{inWorkaround("slow_candidate.go", "t.candidacy.record(request.Term)", "")},
		tests:   []productTest{workaroundTest("TestCandidateWhoseVotesArriveLateLetsOthersTry")},
	},
	{
		name: "m34",
		bug:  "at its start, a node replays uncommitted entries that a snapshot from the leader has replaced",
		changes: []patch.SourceChange{{
			File: "cluster/consensus/startup_replay.go", Old: "DeleteReplacedLog(storage.Log(), ",
			New: "DeleteReplacedLog(raft.NewInmemStore(), ",
		}},
		tests: []productTest{{dir: "cluster/consensus", name: "TestStartAppliesOnlyCommittedEntries"}},
	},
	{
		name: "m35", bug: "at its start, a node skips its snapshot although the log has a gap after the checkpoint",
		changes: []patch.SourceChange{
			{File: "cluster/consensus/startup_replay.go", Old: "return false, nil", New: "return true, nil"},
		},
		tests: []productTest{{dir: "cluster/consensus", name: "TestStartAppliesOnlyCommittedEntries"}},
	},
	{
		name: "m36", bug: "a leader that no majority can call stays the leader",
		changes: []patch.SourceChange{
			{File: "cluster/consensus/resignation.go", Old: "if n.suspectsLinks() {", New: "if false {"},
		},
		tests: []productTest{majoritySimulationFinds("a healthy majority takes no writes")},
	},
	{
		name: "m37", bug: "a leader that no heartbeat reaches expires leases",
		changes: []patch.SourceChange{{File: "health/lease/leader_loop.go", Old: "m.expire(", New: "m.commit("}},
		tests:   []productTest{majoritySimulationFinds("the live instance")},
	},
	{
		name: "m38", bug: "a leader resigns although the other voters would do no better",
		changes: []patch.SourceChange{
			{File: "cluster/consensus/successor_trial.go", Old: "successors > 0", New: "successors >= 0"},
		},
		tests: []productTest{
			{dir: "cluster/consensus", name: "TestLeaderStaysIfAllLinksAreSlow"},
			{dir: "cluster/consensus", name: "TestLeaderStaysIfAllDisksAreSlow"},
		},
	},
	{
		name: "m39", bug: "a node follows a leader that lacks what the node has applied",
		changes: []patch.SourceChange{
			{File: "cluster/consensus/divergence.go", Old: "if leaderTerm < n.Term() {", New: "if true {"},
		},
		tests: []productTest{{dir: "cluster/consensus", name: "TestNodeNoticesThatItsLeaderLacksAppliedEntries"}},
	},
}
