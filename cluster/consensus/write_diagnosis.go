package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store/diskstall"
)

// maxEntryWait is how long a log entry takes at most while writes are considered possible, before the multiplier.
const maxEntryWait = 5 * time.Second

// diagnosis says why writes through this node fail, and what an operator can do.
type diagnosis struct {
	raft           *raftNode
	leadership     *leadership
	directory      *directory
	clusterSearch  *clusterSearch
	removalWatcher *removalWatcher
	appender       *appender
	batcher        *batcher
	stalls         *diskstall.Monitor
}

// WriteError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do. It does not
// ask other nodes; what it returns may be a second old.
func (d *diagnosis) WriteError() error {
	if err := d.removalWatcher.Removed(); err != nil {
		return err
	}
	view := d.leadership.currentView()
	switch {
	case view.noWrites != nil:
		return view.noWrites
	case view.leader == "":
		return d.describeNoLeader("", nil)
	case view.leader == d.raft.id:
		return d.leaderWriteError()
	}
	return nil
}

func (d *diagnosis) leaderWriteError() error {
	err := d.appender.refusal()
	switch limit := d.raft.scaled(maxEntryWait); {
	case errors.Is(err, fault.ErrNotLeader):
		return nil // Writes wait for the next leader.
	case err == nil && d.batcher.waiting() > limit:
		return fmt.Errorf("%w: the leader %s has been waiting for more than %s until a majority has stored a write: "+
			"check the disks of the voters", fault.ErrTimeout, d.appender.name, limit)
	}
	return err
}

// noLeaderError returns the error of a request that no leader has handled. The reason is [Member.WriteError]. If that does not
// explain it, the error says only what no leader has done.
func noLeaderError(reason error, missing string) error {
	if errors.Is(reason, fault.ErrNoLeader) {
		return reason
	}
	return fmt.Errorf("%w %s", fault.ErrNoLeader, missing)
}

// LeaderFault returns what is wrong between this node and the leader although writes can succeed, or "".
func (d *diagnosis) LeaderFault() string { return d.leadership.currentView().fault }

// FollowError returns nil if this node is the leader, or receives new writes from it. Otherwise it says why not.
func (d *diagnosis) FollowError() error {
	leader, _ := d.leadership.Leader()
	if text := d.LeaderFault(); leader == "" && text != "" {
		return fmt.Errorf("%w: %s", fault.ErrNotReady, text)
	}
	if err := d.stalls.Err(); err != nil {
		// Not a [fault.ErrNotReady], which would end the watches. If the others can take writes without this node, it exits soon.
		return fmt.Errorf("%w: check the disk of this node", err)
	}
	if leader != "" {
		return nil
	}
	return d.WriteError()
}

// describeNoLeader returns the error of requests that find no leader. The parameter follows is the leader that this node
// follows, if any. The statuses are those of all other nodes that respond, or nil if they have not been asked yet.
func (d *diagnosis) describeNoLeader(follows string, statuses map[raft.ServerID]status) error {
	voters := d.raft.voters()
	switch {
	case len(voters) == 0:
		return fmt.Errorf("%w: %s", fault.ErrNoLeader, d.clusterSearch.waitsFor())
	case follows != "":
		return fmt.Errorf("%w can be reached: %s does not respond", fault.ErrNoLeader, d.directory.labelOf(follows))
	case statuses == nil:
		return fmt.Errorf("%w can be reached: waiting for a leader (term %d)", fault.ErrNoLeader, d.raft.CurrentTerm())
	}
	var unresponsive []string
	for _, v := range voters {
		if _, responded := statuses[v.ID]; !responded && string(v.ID) != d.raft.id {
			unresponsive = append(unresponsive, d.directory.labelOf(string(v.ID)))
		}
	}
	seen, needed := len(voters)-len(unresponsive), len(voters)/2+1
	text := fmt.Sprintf("waiting for a leader (term %d, %d of %d voters seen)", d.raft.CurrentTerm(), seen, len(voters))
	if len(unresponsive) > 0 {
		slices.Sort(unresponsive)
		text += "; no response from " + strings.Join(unresponsive, " and ")
	}
	if seen < needed {
		text += fmt.Sprintf(": start these nodes or repair the network, because %d voters must see each other", needed)
	}
	return fmt.Errorf("%w can be reached: %s", fault.ErrNoLeader, text)
}
