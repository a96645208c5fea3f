package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// confirmers is how many other nodes check an instance that does not respond.
	confirmers = 2

	// confirmDelay is how much longer a confirmation may take than the check itself.
	confirmDelay = time.Second

	// This node considers itself isolated if it can't reach isolationThreshold addresses that other
	// nodes can reach.
	isolationThreshold = 3
)

// Confirmation is the response to [CallConfirm].
type Confirmation struct {
	Node   string       `json:"node"`
	Result probe.Result `json:"result"`
}

// confirm asks other nodes to check an instance that this node can't reach, and completes the
// result. It returns false if no other node could run the check this time.
func (c *Checker) confirm(ctx context.Context, r *Run, result *Result) bool {
	others := c.assignment.others(r.Instance.Service, r.Instance.ID)
	if len(others) == 0 {
		// A single voter decides alone. In a larger cluster, a node without peers is cut off and
		// must not decide.
		return len(c.config.Cluster.Voters()) <= 1
	}

	c.confirmations.Add(1)
	asked := others[:min(confirmers, len(others))]
	confirmations := c.askOthers(ctx, asked, r)
	if countForbidden(confirmations) == len(asked) {
		// The failure will never be confirmed, so the check would keep its status for ever.
		result.Status = registry.Unknown
		result.Output = confirmations[0].Result.Output
		result.SeenBy = []string{confirmations[0].Node}
		return true
	}

	var reached []string
	missed := []string{c.config.Name}
	for _, other := range confirmations {
		switch {
		case !other.Result.Outcome.Conclusive():
			// This result says nothing about the instance.
		case other.Result.Outcome.Good():
			reached = append(reached, other.Node)
		default:
			missed = append(missed, other.Node)
			if result.timedOut() && other.Result.Outcome != probe.Timeout {
				result.Reason = "" // The instance has responded to that node, so the limit for timeouts does not apply.
			}
		}
	}
	if len(reached) == 0 {
		c.setUnreachable(r.Instance.Address, 0)
		result.SeenBy = missed
		return len(missed) > 1
	}

	twoRuns := 2 * time.Duration(r.Check.Interval+r.Check.Timeout)
	c.setUnreachable(r.Instance.Address, twoRuns+confirmDelay)
	result.Status = registry.Warning
	result.Reason = registry.ReasonPartlyReachable
	result.Output = fmt.Sprintf("%s can reach the instance, but %s cannot (%s)",
		strings.Join(reached, ", "), strings.Join(missed, ", "), r.Result.Output)
	result.SeenBy = slices.Concat(reached, missed)
	return true
}

func countForbidden(confirmations []Confirmation) (n int) {
	for _, c := range confirmations {
		if c.Result.Outcome == probe.Forbidden {
			n++
		}
	}
	return n
}

func (c *Checker) askOthers(ctx context.Context, nodes []string, r *Run) []Confirmation {
	target := r.Instance.target(&r.Check)
	target.Port = cmp.Or(target.Port, r.Check.Port)

	// The other node validates the check as a native one. It would refuse the long names of
	// Consul's API, and a timeout that exceeds the interval.
	target.Check.Name = string(r.Check.Type)
	target.Check.Interval = max(r.Check.Interval, r.Check.Timeout)

	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.Check.Timeout)+confirmDelay)
	defer cancel()
	results := concurrent.AskAll(nodes, func(id string) (Confirmation, error) {
		return CallConfirm.Call(ctx, c.config.Cluster, id, target)
	})

	// Sorting keeps the output of the check the same from run to run.
	byNode := func(a, b Confirmation) int { return strings.Compare(a.Node, b.Node) }
	return slices.SortedFunc(maps.Values(results), byNode)
}

// HandleConfirm handles [CallConfirm].
func (c *Checker) HandleConfirm(ctx context.Context, target probe.Target) (Confirmation, error) {
	// Another node must not make this node send a request that no client could register. So the
	// target is validated as part of an instance, whose other fields are placeholders.
	registered := registry.Instance{
		Service:  cmp.Or(target.Identity, "s"),
		Identity: target.Identity != "",
		ID:       "i",
		Address:  strings.ReplaceAll(target.Address, "_", "x"), // Consul's API allows underscores.
		Port:     target.Port,
		Weight:   1,
		Checks:   []registry.Check{target.Check},
	}
	if err := registered.Validate(); err != nil {
		return Confirmation{}, fmt.Errorf("invalid check confirmation request: %w", err)
	}

	// The next confirmation must not reuse this connection: the instance may accept no new
	// connections by then.
	target.Close = true

	// A confirmation above the rate limit does not wait.
	// The other node asks again after its next run.
	result, _ := c.confirmLimit.probe(ctx, c.config.Prober, target, nil)
	return Confirmation{Node: c.config.Name, Result: result}, nil
}

// setUnreachable records that only other nodes can reach an address. The entry expires after d.
// If d is 0, the entry is removed.
func (c *Checker) setUnreachable(address string, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d > 0 {
		c.unreachable[address] = time.Now().Add(d)
	} else {
		delete(c.unreachable, address)
	}
}

// Isolated reports whether this node seems to have lost its network: other nodes can reach several
// instances that this node can't reach.
func (c *Checker) Isolated() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	count := 0
	for address, until := range c.unreachable {
		if now.After(until) {
			delete(c.unreachable, address)
			continue
		}
		count++
		if count == isolationThreshold {
			return true
		}
	}
	return false
}
