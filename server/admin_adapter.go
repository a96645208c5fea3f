package server

import (
	"context"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster"
)

// admin implements [node.Admin]. The embedded member makes all changes to the cluster. Only the
// description of the cluster needs facts from the server: whether writes can succeed, and the
// result of the last state check.
type admin struct {
	*cluster.Member
	server *Server
}

// Cluster implements [node.Admin]. It asks each node for its status.
func (a admin) Cluster(ctx context.Context) api.Cluster {
	c := a.Describe(ctx)
	c.Writes = a.server.writes()
	c.StateCheck = a.server.lastStateCheck()
	return c
}

// writeError returns nil if a write through this node can succeed now. Otherwise it says why not,
// and what to do. Writes that fail return the same reason.
func (s *Server) writeError() error {
	if err := s.member.Removed(); err != nil {
		return err
	}
	if err := s.machine.Healthy(); err != nil {
		return err
	}
	return s.member.WriteError()
}

func (s *Server) writes() api.Writes {
	if err := s.writeError(); err != nil {
		return api.Writes{Reason: err.Error()}
	}
	return api.Writes{Available: true, Reason: s.member.LeaderFault()}
}
