package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
)

// maxLag is how far the state of a node may lag behind while the node still counts as current,
// before the multiplier. [Config.ReadIndexInterval] is added to it.
const maxLag = 2 * time.Second

// Status returns what this node reports to the others about Raft.
// It waits neither for the disk nor for other nodes.
func (n *Node) Status() peer.RaftStatus {
	age, caughtUp := n.Age()
	s := peer.RaftStatus{
		// Read the term before the state. Otherwise a leader that steps down could claim to lead in
		// the next term.
		Term:  n.Term(),
		State: n.RaftState(),

		Voters:       n.peers.Voters(),
		AppliedIndex: n.config.Machine.Applied(),
		LastIndex:    n.raft.LastIndex(),
		Current:      caughtUp && age < n.config.ReadIndexInterval+n.Scaled(maxLag),
		MissesWrites: errors.Is(n.FollowError(), fault.ErrNotReady),
		CanLead:      n.whyCannotLead() == nil && !n.resignation.declinesLeadership.Load(),
		Transfer:     n.transfers.last.Load(),
		Disk:         n.config.Disk(),
	}
	if err := n.WriteError(); err != nil {
		s.WriteError = new(peer.EncodeError(err))
	}

	leader, _ := n.Leader()
	s.LeaderCallsFail = n.callHasFailed(leader) || n.peers.Get(leader).ConnectErr != nil
	direct := route{leader: leader}
	if n.currentView().route == direct {
		s.Leader = leader
		s.LeaderSince = n.LeaderSince().UTC()
	}
	if !n.IsLeader() {
		s.LastContact = time.Since(cmp.Or(n.raft.LastContact(), n.started))
	}
	return s
}

// whyCannotLead returns why this node should not be the leader now, or nil.
func (n *Node) whyCannotLead() error {
	if err := n.Diverged(); err != nil {
		return err
	}
	if err := n.config.Stalls.Err(); err != nil {
		return err
	}
	return n.config.CheckCanLead()
}

// Problem returns the fault of this node's disk or state, or nil.
func (n *Node) Problem() error {
	if err := n.whyCannotLead(); err != nil {
		return err
	}
	if n.slowDisk.Load() {
		return fmt.Errorf("disk writes are taking longer than %s, which is too slow for this node to vote in "+
			"elections; use a faster disk or increase the raft-multiplier setting", n.Scaled(slowSync))
	}
	return nil
}
