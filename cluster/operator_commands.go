package cluster

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// TransferLeadership calls [consensus.Node.RequestTransfer] for a node that an operator has named.
// It finds the node as [Member.RemoveNode] does.
func (m *Member) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	found, err := m.findNode(ctx, to)
	if err != nil {
		return "", err
	}
	leader, err = m.RequestTransfer(ctx, found.RaftID)
	return cmp.Or(found.ID, leader), err
}

// RemoveNode calls [membership.Manager.Remove] for a node that an operator has named, by its Raft
// id or by the name that [Member.Describe] shows. The error is a [fault.ErrConflict] if several
// nodes have the name.
func (m *Member) RemoveNode(
	ctx context.Context, node string, force bool, reason string,
) (api.RemoveNodeResponse, error) {
	found, err := m.findNode(ctx, node)
	if err == nil {
		err = m.Remove(ctx, found.RaftID, force, reason)
	}
	return api.RemoveNodeResponse{ID: found.ID, RaftID: found.RaftID}, err
}

// findNode returns the node with a name or a Raft id. It compares names here and not on the leader,
// so that a command acts on the node that this member shows. If no node matches, the argument is
// taken for a Raft id, because the leader may know more nodes.
func (m *Member) findNode(ctx context.Context, node string) (found api.Node, err error) {
	found = api.Node{ID: node, RaftID: node}
	var ids []string
	for _, n := range m.Describe(ctx).Nodes {
		if n.ID == node || n.RaftID == node {
			found = n
			ids = append(ids, fmt.Sprintf("%s (%s)", n.RaftID, n.Peer))
		}
	}
	if len(ids) > 1 {
		return api.Node{}, fmt.Errorf("%w: %q matches %d nodes; specify one by Raft ID: %s",
			fault.ErrConflict, node, len(ids), strings.Join(ids, ", "))
	}
	return found, nil
}
