// Package workaround works around the faults of hashicorp/raft v1.8.0, without changing the
// library.
//
// Each fault has one small piece of code, and a test that fails without it. The numbers are related
// issues and pull requests of hashicorp/raft; for the other faults we have found none. Before you
// update the library, check which pieces it still needs.
//
//	file                    report  without it
//	raft_heartbeats.go      695     a late vote makes two leaders in one term
//	failed_transfers.go     696     after two failed transfers, a later leadership refuses all writes
//	stalled_disk_exit.go    503     a leader whose disk hangs stays the leader
//	incoming_entries.go     205     a follower refuses entries that follow its snapshot, again and again
//	incoming_entries.go             a follower applies entries that the leader has not confirmed
//	replication_retry.go    494     a node that returns gets no entries for up to 10 s
//	replication_retry.go            a former leader sends a request with entries of two different logs
//	replication_retry.go            a former leader sends heartbeats, which delay the election for up to 10 s
//	incoming_snapshot.go            a node does not vote while it receives a snapshot
//	incoming_snapshot.go            a late snapshot replaces a newer state
//	log_after_snapshot.go   697     uncommitted entries stay in the log below a snapshot, and are sent to others
//	log_after_snapshot.go   248     a node's own snapshot makes it forget a newer one from the leader
//	new_voters.go           526     a voter with an old configuration refuses its vote to new voters
//	slow_candidate.go               a candidate whose votes arrive late keeps the others from starting an election
//	slow_link_deadlines.go          a large message never passes a slow link
//	election_timeouts.go    634     a short pause of the leader causes an election
//	commit_notices.go               a notice of a commit takes the connection that a heartbeat needs
//	resign.go                       a leader whose heartbeats pass can't step down without a successor
//
// Most pieces belong to [Transport], which sees every message between this node's Raft and the
// others.
//
// This package is part of the Muster server. It is not a stable API.
package workaround
