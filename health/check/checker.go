package check

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
)

// The calls between nodes, and the methods that answer them.
const (
	CallPing    = "check-ping"    // [Checker.HandlePing]
	CallConfirm = "check-confirm" // [Checker.HandleConfirm]
	CallReport  = "check-report"  // [Evaluator.HandleReport]; for the leader
)

const (
	// confirmers is how many other nodes check an instance that does not answer.
	confirmers = 2

	// confirmDelay is how much longer a confirmation may take than the check itself.
	confirmDelay = time.Second

	// isolationThreshold is how many addresses this node can't reach although others can, before it considers itself isolated.
	isolationThreshold = 3

	// batchDelay collects the results of instances that fail together. reportTimeout limits the time to report a batch.
	batchDelay    = 10 * time.Millisecond
	reportTimeout = 10 * time.Second

	// maxBatch keeps a batch below the size limits of messages and log entries.
	maxBatch = 512
)

// Cluster is what checks need of the cluster. [cluster.Member] implements it.
type Cluster interface {
	RaftID() string
	Voters() []string
	Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error)
	CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error)
}

// Config configures a [Checker].
type Config struct {
	Name    string // of this node, for users
	Cluster Cluster
	Peers   func() []string // returns the Raft IDs of the other nodes that gossip considers alive
	Prober  Prober
}

// Checker runs the checks that are assigned to this node and reports status changes to the leader. The embedded
// scheduler must receive all changes of the registry.
type Checker struct {
	*Scheduler
	config     Config
	assignment *assignment

	mu          sync.Mutex
	pending     map[checkKey]Result  // not yet reported
	unreachable map[string]time.Time // addresses that only other nodes can reach, and until when this is believed
	wake        chan struct{}        // has an element if there may be pending results

	outcomes               [probe.Forbidden + 1]atomic.Uint64
	reports, confirmations atomic.Uint64
}

type checkKey struct{ service, id, check string }

// Result is the status that a check should have, as a node reports it to the leader.
type Result struct {
	Service     string `json:"service"`
	ID          string `json:"id"`
	Incarnation uint64 `json:"incarnation"` // of the instance that was checked
	Check       string `json:"check"`

	Status     registry.Status `json:"status"`
	Output     string          `json:"output"`
	TimedOut   bool            `json:"timed_out,omitempty"`   // the status is unhealthy, but no node got any answer
	PassingFor time.Duration   `json:"passing_for,omitempty"` // see [Run.PassingFor]
	SeenBy     []string        `json:"seen_by"`               // the names of the nodes that agree
	Refresh    bool            `json:"refresh,omitempty"`     // the node reports the result for its new output
}

// NewChecker returns a checker. Call [Checker.Run] to start it.
func NewChecker(c Config) *Checker {
	checker := &Checker{
		config: c, assignment: newAssignment(c.Cluster.RaftID()),
		pending: map[checkKey]Result{}, unreachable: map[string]time.Time{}, wake: make(chan struct{}, 1),
	}
	checker.Scheduler = NewScheduler(SchedulerConfig{
		Prober: c.Prober, Report: checker.evaluate, Assigned: checker.assignment.isOwn,
	})
	return checker
}

// Run runs the checks until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { c.watchPeers(ctx) })
	running.Go(func() { c.sendReports(ctx) })
	c.Scheduler.Run(ctx)
}

// evaluate reports the result of a run, if the status or the output of the check has to change.
func (c *Checker) evaluate(ctx context.Context, r Run) {
	c.outcomes[r.Result.Outcome].Add(1)
	result := Result{
		Service: r.Instance.Service, ID: r.Instance.ID, Incarnation: r.Instance.Incarnation, Check: r.Check.Name,
		Status: r.Status, Output: r.Result.Output, PassingFor: r.PassingFor, SeenBy: []string{c.config.Name},
	}
	switch r.Result.Outcome {
	case probe.Error, probe.Forbidden:
		// The output explains the unknown status. An instance may have failed the check before its address was forbidden, for
		// example because a new node of the registry has the address.
		if r.Check.Status == registry.Unknown && r.Check.Output == "" ||
			r.Check.Status == registry.Unhealthy && r.Result.Outcome == probe.Forbidden {
			result.Status = registry.Unknown
			c.report(result)
		} else if r.Check.Status == registry.Unknown {
			c.refresh(&r, result)
		}
		return
	case probe.Refused, probe.Timeout:
		if r.Status != registry.Unhealthy {
			return
		}
		// If this node is isolated, only other nodes can notice that an unhealthy instance has recovered.
		if r.Check.Status == registry.Unhealthy && !c.Isolated() {
			c.refresh(&r, result)
			return
		}
		if !c.confirm(ctx, &r, &result) {
			return
		}
	case probe.Failed:
		if r.Status != registry.Unhealthy {
			return
		}
	default:
		c.setUnreachable(r.Instance.Address, 0)
	}
	switch outcome := r.Result.Outcome; {
	case result.Status != r.Check.Status || r.Check.Preserved:
		result.Refresh = r.RefreshDue && r.Check.Preserved && result.TimedOut
		c.report(result)
	case outcome == probe.Passed && r.Status != registry.Healthy, outcome == probe.Warning && r.Status != registry.Warning:
		// The threshold is not reached yet, so this output would contradict the status.
	default:
		c.refresh(&r, result)
	}
}

// refresh reports a new output of a check whose status stays the same.
func (c *Checker) refresh(r *Run, result Result) {
	if r.RefreshDue && result.Output != r.Check.Output {
		result.Refresh = true
		c.report(result)
	}
}

// confirmation is the answer to [CallConfirm].
type confirmation struct {
	Node   string       `json:"node"`
	Result probe.Result `json:"result"`
}

// confirm asks other nodes to check an instance that this node can't reach, and completes the result. It returns false
// if no other node could run the check.
func (c *Checker) confirm(ctx context.Context, r *Run, result *Result) bool {
	result.TimedOut = r.Result.Outcome == probe.Timeout
	others := c.assignment.others(r.Instance.Service, r.Instance.ID)
	if len(others) == 0 {
		return len(c.config.Cluster.Voters()) < 2 // Otherwise this node is cut off from its cluster.
	}
	c.confirmations.Add(1)
	reached, missed := []string(nil), []string{c.config.Name}
	for _, other := range c.askOthers(ctx, others[:min(confirmers, len(others))], r) {
		switch {
		case !other.Result.Outcome.Ran():
		case other.Result.Outcome.Good():
			reached = append(reached, other.Node)
		default:
			missed = append(missed, other.Node)
			result.TimedOut = result.TimedOut && other.Result.Outcome == probe.Timeout
		}
	}
	if len(reached) == 0 {
		c.setUnreachable(r.Instance.Address, 0)
		result.SeenBy = missed
		return len(missed) > 1
	}
	c.setUnreachable(r.Instance.Address, 2*time.Duration(r.Check.Interval+r.Check.Timeout)+confirmDelay)
	result.Status, result.TimedOut = registry.Warning, false
	result.Output = fmt.Sprintf("partly reachable: %s can reach the instance, %s can't (%s)",
		strings.Join(reached, ", "), strings.Join(missed, ", "), r.Result.Output)
	result.SeenBy = slices.Concat(reached, missed)
	return true
}

func (c *Checker) askOthers(ctx context.Context, nodes []string, r *Run) (answers []confirmation) {
	request, err := json.Marshal(probe.Target{Address: r.Instance.Address, Port: r.Instance.Port, Check: r.Check})
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.Check.Timeout)+confirmDelay)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range nodes {
		calls.Go(func() {
			var answer confirmation
			response, err := c.config.Cluster.Call(ctx, id, CallConfirm, request)
			if err != nil || json.Unmarshal(response, &answer) != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answers = append(answers, answer)
		})
	}
	calls.Wait()
	slices.SortFunc(answers, func(a, b confirmation) int { return strings.Compare(a.Node, b.Node) }) // for a stable output
	return answers
}

// HandleConfirm answers [CallConfirm].
func (c *Checker) HandleConfirm(ctx context.Context, request []byte) ([]byte, error) {
	var target probe.Target
	if err := json.Unmarshal(request, &target); err != nil {
		return nil, fmt.Errorf("invalid request to confirm a check: %w", err)
	}
	target.Close = true // The next confirmation must not use this connection: the instance may accept no new ones by then.
	return json.Marshal(confirmation{Node: c.config.Name, Result: c.config.Prober.Probe(ctx, target)})
}

// setUnreachable records for how long to believe that only other nodes can reach an address.
func (c *Checker) setUnreachable(address string, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d > 0 {
		c.unreachable[address] = time.Now().Add(d)
	} else {
		delete(c.unreachable, address)
	}
}

// Isolated reports whether this node seems to have lost its network: other nodes can reach several instances that it can't.
func (c *Checker) Isolated() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, count := time.Now(), 0
	for address, until := range c.unreachable {
		if now.After(until) {
			delete(c.unreachable, address)
		} else if count++; count == isolationThreshold {
			return true
		}
	}
	return false
}

// report queues a result for the leader. It replaces an older result of the same check.
func (c *Checker) report(r Result) {
	c.reports.Add(1)
	c.mu.Lock()
	c.pending[checkKey{r.Service, r.ID, r.Check}] = r
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// sendReports sends pending results to the leader until ctx ends. It drops results that it can't deliver, because the
// next run of the check reports them again.
func (c *Checker) sendReports(ctx context.Context) {
	for {
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		pause.For(ctx, batchDelay)
		for batch := c.nextBatch(); len(batch) > 0; batch = c.nextBatch() {
			if request, err := json.Marshal(batch); err == nil {
				callCtx, cancel := context.WithTimeout(ctx, reportTimeout)
				_, _ = c.config.Cluster.CallLeaderIdempotent(callCtx, CallReport, request)
				cancel()
			}
		}
	}
}

func (c *Checker) nextBatch() (batch []Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, r := range c.pending {
		if len(batch) == maxBatch {
			break
		}
		batch = append(batch, r)
		delete(c.pending, key)
	}
	return batch
}

// Outcomes returns how many runs had an outcome.
func (c *Checker) Outcomes(o probe.Outcome) uint64 { return c.outcomes[o].Load() }

// Reports returns how many results this node had to report to the leader.
func (c *Checker) Reports() uint64 { return c.reports.Load() }

// Confirmations returns how often this node asked others to check an instance.
func (c *Checker) Confirmations() uint64 { return c.confirmations.Load() }
