package drain

import (
	"slices"
	"time"
)

const (
	// noticeTime is how long a client needs at most to notice that the node of its watch has lost
	// contact with the cluster. If the node is dead or frozen, the watch times out after 20 s. If
	// the node still serves its clients, it sends a bookmark with the age of its state every 15 s,
	// and a client rejects an age of more than 10 s. Clients have done both since version 0.1.
	noticeTime = 25 * time.Second

	// abandonedAfter is how long a node must be silent until drains stop waiting for it. After
	// noticeTime, its watches are like any lost watch: within [Retention], their clients have
	// either resumed them on another node, or know that their data is old.
	abandonedAfter = noticeTime + Retention
)

// silentNodes returns the Raft IDs of the nodes from which this node has heard nothing for
// [abandonedAfter].
func (d *Drainer) silentNodes() (ids []string) {
	for id := range d.cluster.NodeNames() {
		if d.cluster.Silence(id) >= abandonedAfter {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// markAbandoned finds the nodes whose clients no longer rely on them.
//
// It is not enough that this node can't reach a node. That node may still be in contact with the
// leader, directly or through a third node, and then its clients have no reason to leave. So every
// node that responds must report the silence. These must include a majority of the voters, because
// the silent nodes could otherwise have a leader of their own.
func (d *Drainer) markAbandoned(nodes map[string]*nodeStatus) {
	voters := d.cluster.Voters()
	responding := 0
	for _, id := range voters {
		if s := nodes[id]; s != nil && s.responded {
			responding++
		}
	}
	hasMajority := responding > len(voters)/2
	for id, s := range nodes {
		s.abandoned = hasMajority && !s.responded && isSilentForAll(nodes, id)
	}
}

func isSilentForAll(nodes map[string]*nodeStatus, id string) bool {
	for _, witness := range nodes {
		if witness.responded && !slices.Contains(witness.progress.Silent, id) {
			return false
		}
	}
	return true
}
