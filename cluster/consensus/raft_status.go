package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
)

// maxLag is how old the state of a node that applies the log gets at most, before the multiplier.
const maxLag = 2 * time.Second

// Status returns what this node reports to the others about Raft. It waits neither for the disk nor for other nodes.
func (n *Node) Status() peer.RaftStatus {
	age, caughtUp := n.Age()
	s := peer.RaftStatus{
		Term: n.Term(), State: n.RaftState(), // in this order, or a leader that steps down could claim the next term
		Voters: n.peers.Voters(), AppliedIndex: n.config.Machine.Applied(), LastIndex: n.raft.LastIndex(),
		Current:      caughtUp && age < n.config.ReadIndexInterval+n.Scaled(maxLag),
		MissesWrites: errors.Is(n.FollowError(), fault.ErrNotReady),
		CanLead:      cmp.Or(n.config.Stalls.Err(), n.config.CheckCanLead()) == nil,
		Transfer:     n.transfers.last.Load(), Disk: n.config.Disk(),
	}
	if err := n.WriteError(); err != nil {
		s.WriteError = new(peer.EncodeError(err))
	}
	if leader, _ := n.Leader(); n.currentView().route == (route{leader: leader}) {
		s.Leader, s.LeaderSince = leader, n.LeaderSince().UTC()
	}
	if !n.IsLeader() {
		s.LastContact = time.Since(cmp.Or(n.raft.LastContact(), n.started))
	}
	return s
}

// Problem returns the fault of this node's disk or state, or nil.
func (n *Node) Problem() error {
	err := cmp.Or(n.config.Stalls.Err(), n.config.CheckCanLead())
	if err == nil && n.slowDisk.Load() {
		return fmt.Errorf("its disk takes more than %s for a write, so its votes would come too late: "+
			"use a faster disk, or raise --raft-multiplier", n.Scaled(slowSync))
	}
	return err
}
