package consensus

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/api/fault"
)

// checkVersion refuses a command that is too new for a node of the cluster.
// All nodes support version 1.
func (c EncodedCommand) checkVersion(supported func() int) error {
	if c.Version > 1 && c.Version > supported() {
		return fmt.Errorf("%w: some nodes do not support this operation (it requires Raft command version %d); "+
			"upgrade all nodes first", fault.ErrNodeTooOld, c.Version)
	}
	return nil
}

// SupportedCommands returns the highest command version that all nodes support, including nodes
// that are down. A node that can't read a command has to stop.
//
// During a rolling upgrade, the version rises some seconds after the last node was upgraded. It
// falls immediately if a node comes back with an older version. A follower must check its commands
// before it forwards them, because an older leader would not notice new fields, and would commit
// them.
func (n *Node) SupportedCommands() int {
	version := n.peers.Self().CommandVersion
	for _, e := range n.peers.View() {
		version = min(version, e.CommandVersion, cmp.Or(e.Status.CommandVersion, version))
	}
	return version
}
