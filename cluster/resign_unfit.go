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
	// callFit asks a voter whether it is fit to lead. It returns an error if not.
	callFit = "fit"

	// fitnessInterval is how often a leader checks whether it is fit to lead.
	fitnessInterval = 100 * time.Millisecond

	// fitTimeout limits how long another voter may take to answer whether it is fit.
	fitTimeout = 500 * time.Millisecond

	// A node that is elected again soon after it has handed leadership over waits longer each time. Otherwise leadership would
	// move in circles if no voter is fit.
	minResignPause = time.Second
	maxResignPause = 30 * time.Second
)

// errNoFitVoter means that an unfit leader must stay the leader.
var errNoFitVoter = errors.New("no other voter answers that it is fit to lead")

// resignerCluster is what a resigner needs of the other parts.
type resignerCluster interface {
	RaftID() string
	IsLeader() bool
	Leader() (raftID string, changed <-chan struct{})
	Voters() []string
	Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error)
	transferToVoter(ctx context.Context, raftID, reason string) error
}

// resigner hands leadership over to a fit voter while this node is the leader and not fit to be.
type resigner struct {
	cluster resignerCluster
	unfit   func() error // [Config.Unfit]
	log     *slog.Logger

	stuck atomic.Bool // this node is an unfit leader and found no successor

	// Used only by run.
	pause     time.Duration
	lastTried time.Time
}

func (r *resigner) run(ctx context.Context) {
	tick := time.NewTicker(fitnessInterval)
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
func (r *resigner) check(ctx context.Context) {
	reason := r.unfit()
	if reason == nil || !r.cluster.IsLeader() {
		r.stuck.Store(false)
		return
	}
	since := time.Since(r.lastTried)
	switch {
	case since < r.pause:
		r.stuck.Store(true)
		return
	case since > r.pause+maxResignPause:
		r.pause = minResignPause
	default:
		r.pause = min(2*r.pause, maxResignPause)
	}
	err := r.resign(ctx, reason)
	r.lastTried = time.Now()
	if err != nil && !r.stuck.Swap(true) {
		r.log.Warn("this node is not fit to lead and could not hand leadership over", "reason", reason, "error", err)
	}
}

func (r *resigner) resign(ctx context.Context, reason error) error {
	err := errNoFitVoter
	for _, id := range r.fitVoters(ctx) {
		r.log.Info("this node is not fit to lead and hands leadership over", "reason", reason)
		if err = r.cluster.transferToVoter(ctx, id, reason.Error()); err == nil {
			return nil
		}
	}
	return err
}

// fitVoters returns the other voters that answer that they are fit to lead.
func (r *resigner) fitVoters(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, fitTimeout)
	defer cancel()
	voters := slices.DeleteFunc(r.cluster.Voters(), func(id string) bool { return id == r.cluster.RaftID() })
	fit := concurrent.AskAll(voters, func(id string) ([]byte, error) { return r.cluster.Call(ctx, id, callFit, nil) })
	return slices.Sorted(maps.Keys(fit))
}

func (r *resigner) handleFit(context.Context, []byte) ([]byte, error) { return nil, r.unfit() }

// refusal returns the error for writes that reach this node as an unfit leader. As long as another node may take over, the
// writes wait for it, as during an election.
func (r *resigner) refusal() error {
	reason := r.unfit()
	if reason != nil && !r.stuck.Load() {
		return fault.ErrNotLeader
	}
	return reason
}
