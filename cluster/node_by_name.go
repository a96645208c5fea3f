package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// findNode finds a node by the name that [Member.Nodes] shows or by its Raft id. Names are compared here and not on the leader,
// so that a command acts on the node that this member shows. If no node matches, the result has the argument as its Raft id,
// because the leader may know more nodes.
func (m *Member) findNode(ctx context.Context, node string) (found api.Node, err error) {
	found = api.Node{ID: node, RaftID: node}
	var ids []string
	for _, n := range m.Nodes(ctx) {
		if n.ID == node || n.RaftID == node {
			found = n
			ids = append(ids, fmt.Sprintf("%s (%s)", n.RaftID, n.Peer))
		}
	}
	if len(ids) > 1 {
		return api.Node{}, fmt.Errorf("%w: %q stands for %d nodes; use the Raft id of one of them: %s",
			fault.ErrConflict, node, len(ids), strings.Join(ids, ", "))
	}
	return found, nil
}

func unknownNodeError(node string) error {
	return fmt.Errorf("%w: the cluster has no node %q", fault.ErrNodeNotFound, node)
}
