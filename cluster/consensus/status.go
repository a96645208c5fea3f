package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// maxEntryWait is how long a log entry takes at most while writes are considered possible, before the multiplier.
const maxEntryWait = 5 * time.Second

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

const (
	// diskProbeInterval is how often a node syncs its disk.
	// Otherwise an idle node would not notice that the disk is slow or hangs.
	diskProbeInterval = 30 * time.Second

	// slowSync is the limit for the average write, before the multiplier. A vote needs two within the election timeout.
	slowSync = workaround.ElectionTimeout / 2
)

// MeasureDisk returns how long the disk takes to store a write. It returns 0 if the disk is full, because after a
// failed write the process exits.
func (n *Node) MeasureDisk(ctx context.Context) (time.Duration, error) {
	if n.config.Disk().Low {
		return 0, nil
	}
	start := time.Now()
	err := n.stallGuard.Sync(ctx)
	return time.Since(start), err
}

// probeDisk keeps a moving average of the time of a write, until ctx ends.
// So neither one slow write nor one fast write decides.
func (n *Node) probeDisk(ctx context.Context) {
	limit, average := n.Scaled(slowSync), time.Duration(0)
	for pause := diskProbeInterval; concurrent.Sleep(ctx, pause); {
		// The storage must not be closed during the write. After an error, the disk hangs or the process exits.
		took, _ := n.MeasureDisk(context.WithoutCancel(ctx))
		average += (min(took, 2*limit) - average) / 4
		n.slowDisk.Store(average > limit)
		if pause = diskProbeInterval; max(took, average) > limit/2 {
			pause = time.Second
		}
	}
}

// WriteError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do. It
// does not ask other nodes; what it returns may be a second old.
func (n *Node) WriteError() error {
	if err := n.membership.Removed(); err != nil {
		return err
	}
	view := n.currentView()
	switch {
	case view.noWrites != nil:
		return view.noWrites
	case view.leader == "":
		return n.describeNoLeader("", nil)
	case view.leader == n.id:
		return n.leaderWriteError()
	}
	return nil
}

func (n *Node) leaderWriteError() error {
	err := n.leaderRefusal()
	switch limit := n.Scaled(maxEntryWait); {
	case errors.Is(err, fault.ErrNotLeader):
		return nil // Writes wait for the next leader.
	case err == nil && n.entries.waiting() > limit:
		return fmt.Errorf("%w: the leader %s has been waiting for more than %s until a majority has stored a write: "+
			"check the disks of the voters", fault.ErrTimeout, n.peers.Self().Name, limit)
	}
	return err
}

// noLeaderError returns the error of a request that no leader has handled. The reason is [Node.WriteError]. If that
// does not explain it, the error says only what no leader has done.
func noLeaderError(reason error, missing string) error {
	if errors.Is(reason, fault.ErrNoLeader) {
		return reason
	}
	return fmt.Errorf("%w %s", fault.ErrNoLeader, missing)
}

// LeaderFault returns what is wrong between this node and the leader although writes can succeed, or "".
func (n *Node) LeaderFault() string { return n.currentView().fault }

// FollowError returns nil if this node is the leader, or receives new writes from it. Otherwise it says why not.
func (n *Node) FollowError() error {
	leader, _ := n.Leader()
	if text := n.LeaderFault(); leader == "" && text != "" {
		return fmt.Errorf("%w: %s", fault.ErrNotReady, text)
	}
	if err := n.config.Stalls.Err(); err != nil {
		// Not a [fault.ErrNotReady], which would end the watches.
		// If the others can take writes without this node, it exits soon.
		return fmt.Errorf("%w: check the disk of this node", err)
	}
	if leader != "" {
		return nil
	}
	return cmp.Or(n.WriteError(), n.describeNoLeader("", nil))
}

// describeNoLeader returns the error of requests that find no leader. The parameter follows is the leader that this
// node follows, if any. The members are nil if they have not been asked yet.
func (n *Node) describeNoLeader(follows string, members peer.View) error {
	voters := n.peers.Voters()
	switch {
	case len(voters) == 0:
		return fmt.Errorf("%w: %s", fault.ErrNoLeader, n.membership.WaitsFor())
	case follows != "":
		return fmt.Errorf("%w can be reached: %s does not respond", fault.ErrNoLeader, n.peers.LabelOf(follows))
	case members == nil:
		return fmt.Errorf("%w can be reached: waiting for a leader (term %d)", fault.ErrNoLeader, n.raft.CurrentTerm())
	}
	var unresponsive []string
	advice := "start these nodes or repair the network"
	for _, e := range members.Filter(func(e peer.Entry) bool { return e.Voter && !e.Responds() }) {
		unresponsive = append(unresponsive, n.peers.LabelOf(e.RaftID))
		if auth.IsTLSError(e.Err) {
			advice = "TLS fails, so check the certificates and ca.crt of the nodes"
		}
	}
	seen, needed := len(voters)-len(unresponsive), len(voters)/2+1
	text := fmt.Sprintf("waiting for a leader (term %d, %d of %d voters seen)", n.raft.CurrentTerm(), seen, len(voters))
	if len(unresponsive) > 0 {
		slices.Sort(unresponsive)
		text += "; no response from " + strings.Join(unresponsive, " and ")
	}
	if seen < needed {
		text += fmt.Sprintf(": %s, because %d voters must see each other", advice, needed)
	}
	return fmt.Errorf("%w can be reached: %s", fault.ErrNoLeader, text)
}
