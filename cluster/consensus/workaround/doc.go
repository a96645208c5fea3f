// Package workaround compensates for bugs in hashicorp/raft v1.8.0 without modifying the library.
//
// Each bug has a small, self-contained workaround and a test that fails without the workaround. The
// bugs are listed in the source of doc.go. Before upgrading the library, check which workarounds
// are still required.
//
// Most workarounds are implemented in [Transport], which sees every Raft message between this node
// and its peers.
//
// This package is part of the Muster server. It is not a stable API.
package workaround

// The table lists the bugs. The numbers refer to related hashicorp/raft issues and pull requests,
// where we found any.
//
//	file                    issue   symptom without the workaround
//	raft_heartbeats.go      695     a late vote results in two leaders in the same term
//	failed_transfers.go     696     after two failed transfers, the node rejects all writes when it next leads
//	stalled_disk_exit.go    503     a leader whose disk hangs stays the leader
//	incoming_entries.go     205     a follower repeatedly rejects the entries that follow its snapshot
//	incoming_entries.go             a follower applies entries that the leader has not confirmed
//	replication_retry.go    494     a node that comes back receives no entries for up to 10 s
//	replication_retry.go            a former leader sends a request with entries from two different logs
//	replication_retry.go            a former leader sends heartbeats, which delay the election for up to 10 s
//	incoming_snapshot.go            a node does not vote while it is receiving a snapshot
//	incoming_snapshot.go            a late snapshot replaces a newer state
//	log_after_snapshot.go   697     uncommitted entries stay in the log below a snapshot, and are sent to others
//	log_after_snapshot.go   248     a node's own snapshot makes it forget a newer one from the leader
//	new_voters.go           526     a voter with a stale configuration refuses to vote for new voters
//	slow_candidate.go               a candidate whose votes arrive late keeps the others from starting an election
//	slow_link_deadlines.go          a large message always times out on a slow link
//	election_timeouts.go    634     a brief pause on the leader triggers an election
//	commit_notices.go               a commit notification occupies the connection that a heartbeat needs
//	heartbeat_schedule.go           an idle leader wakes up at random times for each follower
//	resign.go                       a leader whose heartbeats succeed cannot step down without a successor
