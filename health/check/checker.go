package check

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
)

// The calls between nodes, and the methods that handle them.
const (
	CallConfirm   rpc.Method[probe.Target, Confirmation] = "check-confirm"   // [Checker.HandleConfirm]
	CallResponses rpc.Method[[]ResponseQuery, []int]     = "check-responses" // [Checker.HandleResponses]
	CallReport    rpc.Method[[]Result, rpc.None]         = "check-report"    // [Evaluator.HandleReport]; for the leader
)

// Cluster has the methods of [node.Peers] that this package needs. They are documented there.
type Cluster interface {
	RaftID() string
	Voters() []string
	rpc.Caller
	CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error)
}

// Config configures a [Checker].
type Config struct {
	Name    string // the name of this node, as users see it
	Cluster Cluster
	Prober  Prober

	// Peers returns the Raft IDs of the other nodes that can run checks now. PeersChanged returns a
	// channel that is closed when they may have changed.
	Peers        func() []string
	PeersChanged func() <-chan struct{}
}

// Checker runs the checks that are assigned to this node and reports status changes to the leader.
// The embedded scheduler must receive all changes of the registry.
type Checker struct {
	*Scheduler
	config     Config
	assignment *assignment

	// confirmLimit is separate from the scheduler's rate limit, in which waiting checks would take
	// all tokens.
	confirmLimit rateLimit

	mu          sync.Mutex
	pending     map[checkKey]Result  // not yet reported
	unreachable map[string]time.Time // addresses that only other nodes can reach, and when each entry expires
	wake        chan struct{}        // has an element if there may be pending results

	outcomes               [probe.Forbidden + 1]atomic.Uint64
	reports, confirmations atomic.Uint64
}

// NewChecker returns a checker. Call [Checker.Run] to start it.
func NewChecker(c Config) *Checker {
	checker := &Checker{
		config:      c,
		assignment:  newAssignment(c.Cluster.RaftID()),
		pending:     map[checkKey]Result{},
		unreachable: map[string]time.Time{},
		wake:        make(chan struct{}, 1),
	}
	checker.Scheduler = NewScheduler(SchedulerConfig{
		Prober:   c.Prober,
		Report:   checker.evaluate,
		Assigned: checker.assignment.isOwn,
	})
	return checker
}

// Run runs the checks until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	// Without its peers, this node would begin with their checks, which they may forbid.
	c.updatePeers()
	stop := concurrent.Start(ctx, c.watchPeers, c.sendReports)
	defer stop()
	c.Scheduler.Run(ctx)
}

// Outcomes returns how many runs had the given outcome.
func (c *Checker) Outcomes(o probe.Outcome) uint64 { return c.outcomes[o].Load() }

// Delayed returns how many checks and confirmations the rate limit of their address has delayed.
func (c *Checker) Delayed() uint64 { return c.limit.delayed.Load() + c.confirmLimit.delayed.Load() }

// Reports returns how many results this node had to report to the leader.
func (c *Checker) Reports() uint64 { return c.reports.Load() }

// Confirmations returns how often this node asked other nodes to check an instance.
func (c *Checker) Confirmations() uint64 { return c.confirmations.Load() }
