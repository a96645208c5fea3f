package check

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/rendezvous"
)

// assignment assigns each instance to a node by rendezvous hashing. Nodes may see different peers
// for a short time. Then an instance is checked twice, or its checks pause for a few seconds.
type assignment struct {
	self string

	mu    sync.Mutex
	nodes []string // sorted; contains self
}

func newAssignment(self string) *assignment {
	return &assignment{self: self, nodes: []string{self}}
}

// setPeers sets the other nodes that run checks. It reports whether they have changed.
func (a *assignment) setPeers(peers []string) bool {
	nodes := append([]string{a.self}, peers...)
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)

	a.mu.Lock()
	defer a.mu.Unlock()
	changed := !slices.Equal(nodes, a.nodes)
	a.nodes = nodes
	return changed
}

// ranked returns all nodes, in the order in which they get an instance. The instance is assigned to
// the first node. If that node fails, the instance moves to the second, and so on.
func (a *assignment) ranked(service, id string) []string {
	a.mu.Lock()
	nodes := slices.Clone(a.nodes)
	a.mu.Unlock()

	key := rendezvous.Hash(service + "\x00" + id)
	score := func(node string) uint64 { return rendezvous.Score(key, rendezvous.Hash(node)) }
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(score(b), score(a)) })
	return nodes
}

func (a *assignment) isOwn(service, id string) bool { return a.ranked(service, id)[0] == a.self }

func (a *assignment) others(service, id string) []string {
	return slices.DeleteFunc(a.ranked(service, id), func(node string) bool { return node == a.self })
}

// watchPeers reassigns the instances when nodes start or stop responding, until ctx ends.
func (c *Checker) watchPeers(ctx context.Context) {
	for {
		changed := c.config.PeersChanged()
		c.updatePeers()
		if !concurrent.Receive(ctx, changed) {
			return
		}
	}
}

func (c *Checker) updatePeers() {
	if c.assignment.setPeers(c.config.Peers()) {
		c.reassign()
	}
}
