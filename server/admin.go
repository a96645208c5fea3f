package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/store"
)

// admin implements [node.Admin]. The member changes the cluster; the server adds what it knows to the descriptions.
type admin struct {
	*cluster.Member
	server *Server
}

// Cluster implements [node.Admin]. It asks each node for its status.
func (a admin) Cluster(ctx context.Context) api.Cluster {
	nodes, health, events := a.Nodes(ctx), a.server.health(ctx), a.server.machine.ClusterEvents()
	c := api.Cluster{
		ID:          a.ClusterID(),
		Leader:      a.LeaderName(),
		Term:        a.Term(),
		CommitIndex: a.server.machine.Applied(),
		Writes:      a.server.writes(),
		Nodes:       nodes,
		Elections:   events.Elections(),
		LeaderSince: a.server.leaderSince(events),
		StateCheck:  a.server.lastStateCheck(),
	}
	if health != nil {
		c.FailureTolerance = health.FailureTolerance
	}
	leader, _ := a.Leader()
	for i, node := range nodes {
		c.Nodes[i].Health, c.Nodes[i].HealthSince = nodeHealth(node, health, events)
		c.Nodes[i].Elections = events.ElectionsOf(node.RaftID)
		if node.RaftID == leader {
			c.Leader = node.ID // Gossip may still have the name from before a restart.
		}
		c.CommitIndex = max(c.CommitIndex, node.AppliedIndex) // What any node has applied is committed.
	}
	return c
}

// writeError returns nil if a write through this node can succeed now. Otherwise it says why not, and what to do. Writes that
// fail return the same reason.
func (s *Server) writeError() error {
	return cmp.Or(s.member.Removed(), s.machine.Healthy(), s.member.WriteError())
}

func (s *Server) writes() api.Writes {
	if err := s.writeError(); err != nil {
		return api.Writes{Reason: err.Error()}
	}
	return api.Writes{Available: true, Reason: s.member.LeaderFault()}
}

// healthTimeout limits how long the leader may take to report which nodes are healthy.
const healthTimeout = 500 * time.Millisecond

// health asks the leader for the health of the cluster. Without a response, it returns nil.
func (s *Server) health(ctx context.Context) *cluster.Health {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	health, err := s.member.Health(ctx)
	if err != nil {
		return nil
	}
	return &health
}

// leaderSince returns since when the cluster has its leader, or since when this node knows none.
func (s *Server) leaderSince(events store.ClusterEvents) time.Time {
	if last, ok := events.Latest("", store.LeaderElected); ok && s.member.LeaderName() != "" && last.Term == s.member.Term() {
		return last.Time
	}
	return s.member.LeaderSince().UTC()
}

// nodeHealth returns the health of a node as the leader sees it, and since when the node is stopped or unreachable. Without a
// leader, health is nil, and the health depends on whether the node responds to this one.
func nodeHealth(node api.Node, health *cluster.Health, events store.ClusterEvents) (string, time.Time) {
	responses := node.State != api.StateUnknown
	if health == nil && responses || health != nil && slices.Contains(health.Healthy, node.RaftID) {
		return api.NodeHealthy, time.Time{}
	}
	last, _ := events.Latest(
		node.RaftID, store.NodeStarted, store.NodeStopped, store.NodeUnreachable, store.NodeReachable)
	switch {
	case last.Type == store.NodeStopped && !responses:
		return api.NodeStopped, last.Time
	case last.Type == store.NodeUnreachable:
		return api.NodeUnreachable, cmp.Or(last.LastSeen, last.Time)
	case responses:
		return api.NodeCatchingUp, time.Time{}
	case node.LastContact != nil:
		return api.NodeUnreachable, time.Now().Add(-time.Duration(*node.LastContact)).UTC()
	default:
		return api.NodeUnreachable, time.Time{}
	}
}
