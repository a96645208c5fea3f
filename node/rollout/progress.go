package rollout

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// The request of callProgress is the name of a service.
const callProgress rpc.Method[string, progress] = "rollout-progress"

// progress is what the leader knows about a rollout beyond the replicated record.
type progress struct {
	ID uint64 `json:"id"` // of the rollout; 0 if the leader knows nothing yet

	Elapsed         registry.Duration     `json:"elapsed"`
	Canary          registry.RolloutStats `json:"canary"`
	Baseline        registry.RolloutStats `json:"baseline"`
	BaselineFailing bool                  `json:"baseline_failing"`
	Obstacle        obstacle              `json:"obstacle,omitempty"`
}

func (j *judge) progress() progress {
	canary, baseline := j.figures(j.total, &j.latencies)
	// A single reading is not worth a warning, because it may contain only one try.
	keepsFailing := j.baselineFailing && j.outage.readings > 1
	return progress{
		Elapsed:         registry.Duration(j.elapsed),
		Canary:          canary,
		Baseline:        baseline,
		BaselineFailing: keepsFailing,
		Obstacle:        j.obstacle(),
	}
}

// publish makes the progress of a run available to [AddProgress].
func (c *Controller) publish(r *run, p progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.progress = p
	r.progress.ID = r.id
}

// HandleCalls sets the handler for [AddProgress].
func (c *Controller) HandleCalls(s rpc.Server) {
	callProgress.Handle(s, func(_ context.Context, service string) (progress, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if r := c.runs[service]; r != nil {
			return r.progress, nil
		}
		return progress{}, nil
	})
}

// noTrafficWarningDelay is how long a rollout must have run without a reported call to get a
// warning.
const noTrafficWarningDelay = registry.Duration(20 * time.Second)

// AddProgress asks the leader about a running rollout, for at most a second. It fills r.Progress,
// and sets r.Warning unless there is one already.
func AddProgress(ctx context.Context, callLeader rpc.Sender, r *api.Rollout) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	p, err := callProgress.Send(ctx, callLeader, r.Service)
	if p.ID != r.ID {
		p = progress{} // The leader has no reading of this rollout yet.
	}
	r.Progress.Elapsed = p.Elapsed
	r.Progress.Canary = p.Canary
	r.Progress.Baseline = p.Baseline
	r.Progress.NeedsOperator = p.Obstacle.needsOperator()

	var warning string
	switch {
	case err != nil:
		warning = "progress is unknown because the leader is not responding"
	case p.BaselineFailing:
		warning = "most calls to the baseline are failing"
	case p.Obstacle != "":
		warning = p.describeObstacle(r)
	case p.Elapsed >= noTrafficWarningDelay && p.Canary.Calls+p.Baseline.Calls == 0:
		warning = "no traffic reported; requests are counted only if they go through the SDK, " +
			"the proxy or an ingress port"
	}
	r.Warning = cmp.Or(r.Warning, warning)
}

// describeObstacle has no figures in its text, because a held instance logs each change of it.
func (p progress) describeObstacle(r *api.Rollout) string {
	side := "canary"
	if p.Canary.Calls > 0 && p.Baseline.Calls == 0 {
		side = "baseline"
	}
	promote := fmt.Sprintf("to accept the canary without a comparison, run '%s'",
		escape.Command("muster rollout promote %s %s", r.Service, r.Version))
	switch p.Obstacle {
	case missingCounts:
		return "the verdict is delayed because a node is not responding with its call counts"
	case fewCalls:
		return fmt.Sprintf("the rollout continues until a call to the %s succeeds, "+
			"or until the service has been idle for %s; %s", side, r.Progress.Duration, promote)
	case fewUsers:
		return fmt.Sprintf("the %s has received no calls, probably because none of the service's sticky users "+
			"is assigned to it; %s", side, promote)
	case noOutcomes:
		return "no call to the canary has succeeded, because its callers cancel them or get 4xx responses; " + promote
	}
	return ""
}
