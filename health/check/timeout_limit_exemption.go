package check

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// The limit for timeouts does not apply to a service if at least 1/responderDivisor of its checked
// instances have responded; see [Result.OthersRespond].
const responderDivisor = 3

// ResponseQuery asks a node how many of the instances that it checks for a service have responded
// recently.
type ResponseQuery struct {
	Service string        `json:"service"`
	Within  time.Duration `json:"within"` // not a point in time, because the clocks of the nodes may differ
}

// recordResponse records whether any node got a response in a run.
func (s *Scheduler) recordResponse(r *Run, responded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := r.task
	switch {
	case !responded:
		t.firstTimeout = r.firstTimeout
	case t.firstTimeout.IsZero():
		t.owner.responded = r.ended
	default:
		// The first response after a timeout does not count. When a network returns, the first
		// instances that respond would otherwise lift the limit for the instances whose last
		// timeout is still being confirmed.
		t.firstTimeout = time.Time{}
	}
}

// countResponses returns a count for each query, and how many instances of each queried service the
// whole cluster checks.
func (s *Scheduler) countResponses(queries []ResponseQuery) (counts []int, checked map[string]int) {
	checked = map[string]int{}
	for _, q := range queries {
		checked[q.Service] = 0
	}

	ages := map[string][]time.Duration{} // the time since each instance has responded, by service
	s.mu.Lock()
	for k, i := range s.instances {
		_, queried := checked[k.service]
		excluded := i.instance.Expired || i.instance.Maintenance
		if !queried || excluded {
			continue
		}
		checked[k.service]++
		if len(i.tasks) > 0 && !slices.ContainsFunc(i.tasks, (*task).isTimingOut) {
			ages[k.service] = append(ages[k.service], time.Since(i.responded))
		}
	}
	s.mu.Unlock()

	for service := range ages {
		slices.Sort(ages[service])
	}
	counts = make([]int, len(queries))
	for n, q := range queries {
		counts[n], _ = slices.BinarySearch(ages[q.Service], q.Within)
	}
	return counts, checked
}

func (t *task) isTimingOut() bool { return !t.firstTimeout.IsZero() }

// HandleResponses handles [CallResponses]. It returns a count for each query, and never an error.
func (c *Checker) HandleResponses(_ context.Context, queries []ResponseQuery) ([]int, error) {
	counts, _ := c.countResponses(queries)
	return counts, nil
}

// setOthersRespond sets [Result.OthersRespond] for the timeouts in a batch. Each node knows only
// the responses of its own instances, so all nodes are asked. The instances of a node that can't be
// reached count as not responding.
func (c *Checker) setOthersRespond(ctx context.Context, batch []Result) {
	var timeouts []*Result
	var queries []ResponseQuery
	for n, r := range batch {
		if r.timedOut() {
			timeouts = append(timeouts, &batch[n])
			queries = append(queries, ResponseQuery{Service: r.Service, Within: time.Since(r.firstTimeout)})
		}
	}
	if len(timeouts) == 0 {
		return
	}

	responded, checked := c.countResponses(queries)
	ctx, cancel := context.WithTimeout(ctx, confirmDelay)
	defer cancel()
	ask := func(id string) ([]int, error) { return CallResponses.Call(ctx, c.config.Cluster, id, queries) }
	others := c.assignment.others(timeouts[0].Service, timeouts[0].ID)
	for _, counts := range concurrent.AskAll(others, ask) {
		for n := range min(len(counts), len(responded)) {
			responded[n] += counts[n]
		}
	}

	for n, r := range timeouts {
		r.OthersRespond = responderDivisor*responded[n] >= max(checked[r.Service], 1)
	}
}
