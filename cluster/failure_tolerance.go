package cluster

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/musterhq/muster/internal/fault"
)

// Health is what the leader knows about the health of the cluster.
type Health struct {
	// FailureTolerance is how many more voters may fail without a loss of the quorum. Only voters count that answer the leader
	// and keep up with the log.
	FailureTolerance int `json:"failure_tolerance"`

	// Healthy has the Raft ids of the nodes that answer the leader and keep up with the log.
	Healthy []string `json:"healthy"`
}

// callHealth asks the leader for the [Health] of the cluster.
const callHealth = "health"

// Health returns what the leader knows about the health of the cluster. The error is [fault.ErrNoLeader] if there is no
// leader.
func (m *Member) Health(ctx context.Context) (h Health, err error) {
	if m.LeaderName() == "" {
		return h, fault.ErrNoLeader
	}
	answer, err := m.CallLeaderIdempotent(ctx, callHealth, nil)
	if err != nil {
		return h, err
	}
	return h, json.Unmarshal(answer, &h)
}

func (p *pilot) handleHealth(context.Context, []byte) ([]byte, error) {
	state := p.health.Load()
	if !p.raft.isLeader() || state == nil {
		return nil, fault.ErrNotLeader
	}
	h := Health{FailureTolerance: state.FailureTolerance, Healthy: []string{}}
	for id, s := range state.Servers {
		if s.Health.Healthy {
			h.Healthy = append(h.Healthy, string(id))
		}
	}
	slices.Sort(h.Healthy)
	return json.Marshal(h)
}
