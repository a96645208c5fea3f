package consensus

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// canLeadInterval is how often a leader checks whether it can lead.
	// A refused write starts a check immediately.
	canLeadInterval = time.Second

	// canLeadTimeout limits how long another voter may take to report whether it can lead.
	canLeadTimeout = 500 * time.Millisecond

	// A node that is re-elected soon after stepping down backs off exponentially before it steps
	// down again. Otherwise the voters would keep transferring leadership to each other when none
	// of them can lead.
	minStepDownPause = time.Second
	maxStepDownPause = 30 * time.Second
)

var errNoEligibleVoter = errors.New("no other voter is available to take over as leader")

// stepDownCluster is the set of cluster methods that a [stepDownMonitor] uses.
type stepDownCluster interface {
	IsLeader() bool
	eligibleVoters(ctx context.Context) []string
	transferToVoter(ctx context.Context, raftID, reason string) error
}

// stepDownMonitor transfers leadership to another voter if this node is the leader but can't lead;
// see [Config.CheckCanLead].
type stepDownMonitor struct {
	cluster      stepDownCluster
	checkCanLead func() error // [Config.CheckCanLead]
	log          *slog.Logger

	refused chan struct{} // has a value if a write waits for the transfer
	stuck   atomic.Bool   // this node is the leader, can't lead, and found no successor

	// Used only by run.
	pauses    backoff.Backoff
	pause     time.Duration
	lastTried time.Time
}

func (m *stepDownMonitor) run(ctx context.Context) {
	for {
		select {
		case <-time.After(concurrent.AlignedDelay(canLeadInterval)):
		case <-m.refused:
		case <-ctx.Done():
			return
		}
		m.check(ctx)
	}
}

// check transfers leadership if necessary, unless a transfer was tried recently.
func (m *stepDownMonitor) check(ctx context.Context) {
	reason := m.checkCanLead()
	if reason == nil || !m.cluster.IsLeader() {
		m.stuck.Store(false)
		return
	}

	since := time.Since(m.lastTried)
	switch {
	case since < m.pause:
		m.stuck.Store(true)
		return
	case since > m.pause+maxStepDownPause:
		m.pauses = backoff.New(minStepDownPause, maxStepDownPause).WithJitter(0)
	}
	m.pause = m.pauses.Next()

	err := m.stepDown(ctx, reason)
	m.lastTried = time.Now()
	if err != nil && !m.stuck.Swap(true) {
		m.log.Warn("unable to serve as leader, and leadership transfer failed", "reason", reason, "error", err)
	}
}

func (m *stepDownMonitor) stepDown(ctx context.Context, reason error) error {
	err := errNoEligibleVoter
	for _, id := range m.cluster.eligibleVoters(ctx) {
		m.log.Info("unable to serve as leader, transferring leadership", "reason", reason)
		if err = m.cluster.transferToVoter(ctx, id, reason.Error()); err == nil {
			return nil
		}
	}
	return err
}

// eligibleVoters returns the other voters that confirm now that they can lead.
func (n *Node) eligibleVoters(ctx context.Context) (ids []string) {
	for _, e := range n.transferCandidates(n.peers.Refresh(ctx, canLeadTimeout)) {
		if e.Responds() && e.Status.CanLead {
			ids = append(ids, e.RaftID)
		}
	}
	return ids
}

// refusal returns the error for writes that reach this leader while it can't lead. While a transfer
// is still possible, the error is ErrNotLeader, so writes wait for the new leader as they do during
// an election.
func (m *stepDownMonitor) refusal() error {
	reason := m.checkCanLead()
	if reason != nil && !m.stuck.Load() {
		concurrent.Notify(m.refused)
		return fault.ErrNotLeader
	}
	return reason
}
