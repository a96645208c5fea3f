package consensus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

// Raft keeps a leader as long as its heartbeats pass, even if it can't do its work. Such a leader
// resigns, by these rules:
//
//  1. It has a fault: a majority can't call it (leader_reachability.go), or it commits nothing
//     while entries wait (commit_stall.go).
//  2. It stays if the other voters find that they would do no better (successor_trial.go).
//     Otherwise slow disks or links everywhere would cause one election after another. If it can't
//     even ask them, it resigns.
//  3. Until it has recovered, it campaigns only if the others elect nobody, or if a fast election
//     finds that it alone has the most recent log.
//  4. Until it has recovered, the least time between two of its resignations doubles each time.
//
// A leader whose disk is full does not resign. It transfers its leadership (full_disk_stepdown.go).

const (
	// campaignAgainAfter is how long a node that has resigned waits for the others to elect a
	// leader, before the multiplier. It leaves time for several split votes.
	campaignAgainAfter = 10 * workaround.ElectionTimeout

	// recheckPause is the pause after a leader has tested a fault, and has decided to stay.
	recheckPause = 2 * time.Second

	// The pauses of rule 4.
	minResignationPause = 10 * time.Second
	maxResignationPause = 10 * time.Minute
)

// resignationMonitor makes this node resign, and finds out when it has recovered.
type resignationMonitor struct {
	node *Node

	declinesLeadership atomic.Bool // this node has resigned, and has not recovered yet

	// Used only by run.
	commitIndex uint64 // at the last resignation
	pauses      backoff.Backoff
	pausedUntil time.Time
}

func (m *resignationMonitor) run(ctx context.Context) {
	m.pauses = backoff.New(minResignationPause, maxResignationPause).WithJitter(0)
	for concurrent.SleepAligned(ctx, canLeadInterval) {
		m.node.sampleCommits()
		if m.node.suspectsOwnLeadership() {
			m.considerResigning(ctx)
		} else if m.declinesLeadership.Load() && m.hasRecovered(ctx) {
			m.declinesLeadership.Store(false)
			m.pauses.Reset()
			m.pausedUntil = time.Time{}
			m.node.log.Info("node is eligible for leadership again")
		}
	}
}

// suspectsOwnLeadership reports whether this node leads, and has a sign of one of the two faults.
// It asks no other node.
func (n *Node) suspectsOwnLeadership() bool {
	if !n.IsLeader() || n.HasResigned(n.Term()) {
		return false
	}
	return n.commitStallError() != nil || n.suspectsLinks()
}

func (m *resignationMonitor) considerResigning(ctx context.Context) {
	if time.Now().Before(m.pausedUntil) {
		return
	}
	n := m.node
	term := n.Term()
	reason := n.reasonToResign(ctx)
	stillLeads := n.IsLeader() && n.Term() == term
	if reason == nil || !stillLeads {
		m.pausedUntil = time.Now().Add(recheckPause)
	} else if ctx.Err() == nil {
		m.resign(term, reason)
	}
}

// reasonToResign applies rules 1 and 2. It returns the fault, or nil if this leader should stay.
func (n *Node) reasonToResign(ctx context.Context) error {
	if n.suspectsLinks() {
		unreachable := n.testInboundLinks(ctx)
		if unreachable != nil && n.mayHaveSuccessor(ctx, peer.ProbeBytes) {
			return unreachable
		}
	}

	if n.commitStallError() == nil {
		return nil
	}
	size := max(n.uncommittedBytes(maxTrialBytes), peer.ProbeBytes)
	if !n.mayHaveSuccessor(ctx, size) {
		return nil
	}
	return n.commitStallError() // The stall may have ended during the trial.
}

func (m *resignationMonitor) resign(term uint64, reason error) {
	m.node.log.Warn("unable to serve as leader, resigning", "term", term, "reason", reason)
	m.commitIndex = m.node.raft.CommitIndex()
	m.pausedUntil = time.Now().Add(m.pauses.Next())
	m.declinesLeadership.Store(true)
	m.node.transport.Resign(term)
}

// hasRecovered reports whether entries have been committed since the resignation, and the disk and
// the links of this node work.
func (m *resignationMonitor) hasRecovered(ctx context.Context) bool {
	n := m.node
	if n.raft.CommitIndex() <= m.commitIndex {
		return false
	}
	return n.testInboundLinks(ctx) == nil && n.testDisk(ctx, 0) == nil
}

// HasResigned reports whether this node has given up its leadership in a term, because it could not
// do its work. It remembers only the last such term.
func (n *Node) HasResigned(term uint64) bool { return n.transport.HasResigned(term) }

// mayCampaign reports whether this node may start an election after Raft's timeout.
func (n *Node) mayCampaign() bool {
	if n.Diverged() != nil {
		return false
	}
	return !n.resignation.declinesLeadership.Load() || n.leaderlessFor() >= n.Scaled(campaignAgainAfter)
}
