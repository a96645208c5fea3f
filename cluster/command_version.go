package cluster

// supportedCommands returns the highest command version that all nodes support, including nodes that are down. A node that
// can't read a command has to stop.
//
// During a rolling upgrade, it rises some seconds after the last node was upgraded. It falls immediately if a node comes
// back with an older version.
func (c *contacts) supportedCommands() int {
	version := c.directory.self.CommandVersion
	for _, s := range c.raft.servers() {
		supported := serverOf(s).CommandVersion
		if last, ok := c.lastStatus(s.ID); ok {
			supported = min(supported, last.CommandVersion)
		}
		version = min(version, supported)
	}
	return version
}
