package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

const (
	// callCanLead asks a voter whether it is fit to lead. It returns an error if not.
	callCanLead = "fit"

	// canLeadInterval is how often a leader checks whether it is fit to lead.
	canLeadInterval = 100 * time.Millisecond

	// canLeadTimeout limits how long another voter may take to answer whether it is fit.
	canLeadTimeout = 500 * time.Millisecond

	// A node that is elected again soon after it has handed leadership over waits longer each time. Otherwise leadership would
	// move in circles if no voter is fit.
	minStepDownPause = time.Second
	maxStepDownPause = 30 * time.Second
)

// errNoEligibleVoter means that an unfit leader must stay the leader.
var errNoEligibleVoter = errors.New("no other voter answers that it is fit to lead")

// stepDownCluster is what a resigner needs of the other parts.
type stepDownCluster interface {
	RaftID() string
	IsLeader() bool
	Leader() (raftID string, changed <-chan struct{})
	Voters() []string
	Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error)
	transferToVoter(ctx context.Context, raftID, reason string) error
}

// stepDownMonitor hands leadership over to a fit voter while this node is the leader and not fit to be.
type stepDownMonitor struct {
	cluster      stepDownCluster
	checkCanLead func() error // [Config.CheckCanLead]
	log          *slog.Logger

	stuck atomic.Bool // this node is an unfit leader and found no successor

	// Used only by run.
	pause     time.Duration
	lastTried time.Time
}

func (r *stepDownMonitor) run(ctx context.Context) {
	tick := time.NewTicker(canLeadInterval)
	defer tick.Stop()
	for {
		_, changed := r.cluster.Leader()
		r.check(ctx)
		select {
		case <-tick.C:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// check hands leadership over if necessary, unless it was tried recently.
func (r *stepDownMonitor) check(ctx context.Context) {
	reason := r.checkCanLead()
	if reason == nil || !r.cluster.IsLeader() {
		r.stuck.Store(false)
		return
	}
	since := time.Since(r.lastTried)
	switch {
	case since < r.pause:
		r.stuck.Store(true)
		return
	case since > r.pause+maxStepDownPause:
		r.pause = minStepDownPause
	default:
		r.pause = min(2*r.pause, maxStepDownPause)
	}
	err := r.stepDown(ctx, reason)
	r.lastTried = time.Now()
	if err != nil && !r.stuck.Swap(true) {
		r.log.Warn("this node is not fit to lead and could not hand leadership over", "reason", reason, "error", err)
	}
}

func (r *stepDownMonitor) stepDown(ctx context.Context, reason error) error {
	err := errNoEligibleVoter
	for _, id := range r.eligibleVoters(ctx) {
		r.log.Info("this node is not fit to lead and hands leadership over", "reason", reason)
		if err = r.cluster.transferToVoter(ctx, id, reason.Error()); err == nil {
			return nil
		}
	}
	return err
}

// eligibleVoters returns the other voters that answer that they are fit to lead.
func (r *stepDownMonitor) eligibleVoters(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, canLeadTimeout)
	defer cancel()
	voters := slices.DeleteFunc(r.cluster.Voters(), func(id string) bool { return id == r.cluster.RaftID() })
	eligible := concurrent.AskAll(voters, func(id string) ([]byte, error) { return r.cluster.Call(ctx, id, callCanLead, nil) })
	return slices.Sorted(maps.Keys(eligible))
}

func (r *stepDownMonitor) handleCanLead(context.Context, []byte) ([]byte, error) {
	return nil, r.checkCanLead()
}

// refusal returns the error for writes that reach this node as an unfit leader. As long as another node may take over, the
// writes wait for it, as during an election.
func (r *stepDownMonitor) refusal() error {
	reason := r.checkCanLead()
	if reason != nil && !r.stuck.Load() {
		return fault.ErrNotLeader
	}
	return reason
}
