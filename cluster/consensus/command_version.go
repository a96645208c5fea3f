package consensus

import (
	"fmt"

	"github.com/musterhq/muster/internal/fault"
)

// checkVersion refuses a command that is too new for a node of the cluster. All nodes support version 1.
func (c EncodedCommand) checkVersion(supported func() int) error {
	if c.Version > 1 && c.Version > supported() {
		return fmt.Errorf("%w: this needs command version %d, which a node of the cluster does not support: "+
			"upgrade all nodes first", fault.ErrNodeTooOld, c.Version)
	}
	return nil
}

// supportedCommands returns the highest command version that all nodes support, including nodes that are down. A node that
// can't read a command has to stop.
//
// During a rolling upgrade, it rises some seconds after the last node was upgraded. It falls immediately if a node comes
// back with an older version.
func (c *contactTracker) supportedCommands() int {
	version := c.directory.configuredCommands()
	for _, s := range c.raft.servers() {
		if last, ok := c.lastStatus(s.ID); ok {
			version = min(version, last.CommandVersion)
		}
	}
	return version
}

// configuredCommands is like [contactTracker.supportedCommands], but uses only the Raft configuration, so it also works on a follower.
// A follower must check its commands itself: an older leader would not notice new fields, and would commit them.
func (d *directory) configuredCommands() int {
	version := d.self.CommandVersion
	for _, s := range d.raft.servers() {
		version = min(version, serverOf(s).CommandVersion)
	}
	return version
}
