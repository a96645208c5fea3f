package server

import (
	"cmp"
	"context"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster"
)

// admin implements [node.Admin]. The member changes the cluster; the server adds what it knows to the descriptions.
type admin struct {
	*cluster.Member
	server *Server
}

// Cluster implements [node.Admin]. It asks each node for its status.
func (a admin) Cluster(ctx context.Context) api.Cluster {
	c := a.Describe(ctx)
	c.Writes, c.StateCheck = a.server.writes(), a.server.lastStateCheck()
	return c
}

// writeError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do.
// Writes that fail return the same reason.
func (s *Server) writeError() error {
	return cmp.Or(s.member.Removed(), s.machine.Healthy(), s.member.WriteError())
}

func (s *Server) writes() api.Writes {
	if err := s.writeError(); err != nil {
		return api.Writes{Reason: err.Error()}
	}
	return api.Writes{Available: true, Reason: s.member.LeaderFault()}
}
