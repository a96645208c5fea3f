package history

import (
	"slices"

	"github.com/musterhq/muster/store/codec"
)

// ClusterChange is the record of an event that belongs to no service, but can explain what has
// happened to all of them.
type ClusterChange struct {
	Header
	Action ClusterAction
	Start  NodeStart // only with [ActionNodeStarted]
}

// ClusterAction is what has happened to the cluster. The numbers are part of the replicated state.
type ClusterAction uint8

// The actions.
const (
	ActionNodeStarted ClusterAction = iota + 1
	ActionRestored                  // an operator has replaced the state with a backup

	NumClusterActions // one more than the highest action
)

// String returns the code of the action in the API.
func (a ClusterAction) String() string {
	return [NumClusterActions]string{"", "node_started", "restored"}[a]
}

// NodeStart is what a node knows about its own start.
type NodeStart struct {
	Node       string // its name
	Version    string // of Muster
	At         int64  // by its own clock, in nanoseconds since 1970
	AfterCrash bool   // the previous process on its data directory did not shut down
}

// Fields describes the encoding of the start.
func (s *NodeStart) Fields(c *codec.Coder) {
	codec.String(c, 1, "node", &s.Node)
	codec.String(c, 2, "version", &s.Version)
	codec.Number(c, 3, "at", &s.At)
	codec.Bool(c, 4, "after_crash", &s.AfterCrash)
}

// RecordNodeStart adds the start of a node to the newest history, unless it has that start already.
func (x *Index) RecordNodeStart(history History, o Origin, start NodeStart) History {
	x.mu.Lock()
	defer x.mu.Unlock()
	isSame := func(number uint64) bool { return history.At(number).(*ClusterChange).Start == start }
	if slices.ContainsFunc(x.byService[budgetCluster][""], isSame) {
		return history
	}
	change := &ClusterChange{Header: o.header(""), Action: ActionNodeStarted, Start: start}
	return x.addWithinLimits(history, change, o.Instances)
}

func (*ClusterChange) budget() budget     { return budgetCluster }
func (c *ClusterChange) isComplete() bool { return c.Action != 0 }
func (c *ClusterChange) size() int {
	return clusterChangeBytes + len(c.Start.Node) + len(c.Start.Version)
}

func (c *ClusterChange) fields(coder *codec.Coder) {
	c.Start.Fields(coder)
	codec.Enum(coder, 15, "action", &c.Action, NumClusterActions)
}
