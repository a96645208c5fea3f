package diagnosis

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// nodeObserver sees the health of the nodes, which every valid token may read.
type nodeObserver struct {
	client *apiclient.Client
	names  map[string]string // of the members in the previous response and the tracked ones, by Raft ID
}

func (o *nodeObserver) observe(ctx context.Context, tracked []subject) (map[subject]state, error) {
	response, err := apiclient.Do(ctx, o.client, apiclient.GetCluster())
	if err != nil {
		return nil, err
	}
	return o.statesOf(response.Body, tracked), nil
}

func (o *nodeObserver) statesOf(c api.Cluster, tracked []subject) map[subject]state {
	if c.Leader == "" {
		return nil // The responding node may be the one that is cut off.
	}
	states := map[subject]state{}
	names := map[string]string{}
	for _, s := range tracked {
		if s.noun == nounNode {
			names[s.id] = o.names[s.id]
			message := fmt.Sprintf("node %s is no longer a member; %s", names[s.id], toleranceOf(c))
			states[s] = state{severity: fine, kind: api.KindNode, message: message}
		}
	}
	for _, n := range c.Nodes {
		names[n.RaftID] = n.ID
		s := nodeState(n)
		s.kind = api.KindNode
		s.since = n.HealthSince
		s.message = fmt.Sprintf("node %s %s; %s", n.ID, s.message, toleranceOf(c))
		states[subject{noun: nounNode, id: n.RaftID}] = s
	}
	o.names = names
	return states
}

// nodeState returns a state whose message still lacks the name of the node.
func nodeState(n api.Node) state {
	switch n.Health {
	case api.NodeHealthy:
		return state{severity: fine, message: "is healthy again"}
	case api.NodeCatchingUp:
		return state{severity: impaired, isPatient: true, message: "is still catching up"}
	case api.NodeUnhealthy:
		return state{severity: impaired, message: "is unhealthy (" + n.Problem + ")"}
	case api.NodeStopped:
		return state{severity: failed, isPatient: true, message: "was stopped and has not come back"}
	default:
		return state{severity: failed, message: "is " + n.Health}
	}
}

func toleranceOf(c api.Cluster) string {
	switch {
	case !c.Writes.Available:
		return "writes are failing"
	case c.FailureTolerance == 0:
		return "the cluster cannot tolerate another node failure"
	default:
		return "the cluster can tolerate " + cli.CountOf(c.FailureTolerance, "node failure")
	}
}
