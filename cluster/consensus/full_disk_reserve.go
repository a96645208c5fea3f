package consensus

import (
	"errors"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/store/diskspace"
)

// checkLeaderAccepts returns why this leader does not take a command, or nil. If its disk is full
// and no voter can take over, it still takes urgent commands while they fit into the reserve.
func (n *Node) checkLeaderAccepts(command []byte) error {
	err := n.leaderRefusal()
	if !errors.Is(err, fault.ErrDiskFull) {
		return err
	}
	_, snapshotBytes := n.storage.NewestSnapshot()
	claim := n.config.Machine.ReserveClaim(command)
	if n.reserve.Grant(claim, snapshotBytes, n.disks()) {
		return nil
	}
	return err
}

// disks returns the disks of this node and of the members that respond. A follower can't refuse an
// entry, so the leader must stop before the fullest of these disks runs out.
func (n *Node) disks() []diskspace.Usage {
	disks := []diskspace.Usage{n.config.Disk()}
	for _, e := range n.peers.View() {
		if !e.RespondedAt.IsZero() && !e.Unreachable() {
			disks = append(disks, e.Status.Disk)
		}
	}
	return disks
}
