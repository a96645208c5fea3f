package node

import "github.com/musterhq/muster/store/catalog"

var WaitFor = waitFor

func (w *Watch) Subscription() *catalog.Subscription { return w.changes }

func (n *Node) RequestMemory() int { return n.limits.requests.memory.Used() }
