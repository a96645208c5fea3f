package server

import (
	"context"

	"github.com/musterhq/muster/internal/api"
)

// admin implements [node.Admin]. Its other methods are in cluster_status.go and diagnosis.go.
type admin struct{ *Server }

// RaftState implements [node.Admin].
func (a admin) RaftState() (state string, targetIndex uint64) {
	return a.member.State(), a.member.TargetIndex()
}

// InitCluster implements [node.Admin].
func (a admin) InitCluster(ctx context.Context, force bool) (api.InitClusterResponse, error) {
	id, voters, err := a.member.InitCluster(ctx, force)
	formed := api.InitClusterResponse{ID: id}
	for _, v := range voters {
		formed.Voters = append(formed.Voters, v.Name)
	}
	return formed, err
}

// TransferLeadership implements [node.Admin].
func (a admin) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	return a.member.TransferLeadership(ctx, to)
}

// RemoveNode implements [node.Admin].
func (a admin) RemoveNode(ctx context.Context, node string, force bool, reason string) (api.RemoveNodeResponse, error) {
	removed, err := a.member.RemoveNode(ctx, node, force, reason)
	return api.RemoveNodeResponse{ID: removed.Name, RaftID: removed.RaftID}, err
}
