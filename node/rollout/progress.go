package rollout

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/registry"
)

// The request of callProgress is the name of a service.
const callProgress rpc.Method[string, progress] = "rollout-progress"

// progress is what the leader knows about a step beyond the replicated record.
type progress struct {
	ID   uint64 `json:"id"` // of the rollout; 0 if the leader knows nothing yet
	Step int    `json:"step"`

	Canary     registry.RolloutFigures `json:"canary"`
	Rest       registry.RolloutFigures `json:"rest"`
	WaitingFor string                  `json:"waiting_for"`
	Warning    string                  `json:"warning"`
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

// AddProgress asks the leader about the present step of an active rollout, for at most a second.
// Without a response, the figures stay those of the earlier steps.
func AddProgress(ctx context.Context, callLeader rpc.Sender, r *api.Rollout) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	p, err := callProgress.Send(ctx, callLeader, r.Service)
	if err != nil {
		r.WaitingFor = "a response from the leader"
		return
	}
	if p.ID == r.ID && p.Step == r.Step {
		r.Canary = p.Canary
		r.Rest = p.Rest
		r.WaitingFor = p.WaitingFor
		r.Warning = cmp.Or(r.Warning, p.Warning)
	}
}

// figures returns the figures of the whole rollout, in the form of the record.
func (s *step) figures() (canary, rest registry.RolloutFigures) {
	c := &s.comparison
	canary = addToFigures(s.rollout.Canary, c.total.canary, &c.totalLatencies.canary)
	canary.Crashes = s.canaryCrashes
	rest = addToFigures(s.rollout.Rest, c.total.rest, &c.totalLatencies.rest)
	rest.Crashes = s.restCrashes
	return canary, rest
}

func addToFigures(earlier registry.RolloutFigures, t tries, latencies *histogram) registry.RolloutFigures {
	f := triesOf(earlier).plus(t).figures()
	f.Median = cmp.Or(latencies.quantile(median), earlier.Median)
	f.P90 = cmp.Or(latencies.quantile(p90), earlier.P90)
	return f
}

func triesOf(f registry.RolloutFigures) tries {
	return tries{
		count:        float64(f.Calls),
		successful:   float64(f.Successful),
		failed:       float64(f.Failed),
		clientErrors: float64(f.ClientErrors),
	}
}
