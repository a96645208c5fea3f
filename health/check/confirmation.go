package check

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

const (
	// confirmers is how many other nodes check an instance that does not respond.
	confirmers = 2

	// confirmDelay is how much longer a confirmation may take than the check itself.
	confirmDelay = time.Second

	// isolationThreshold is how many addresses this node can't reach although others can, before it considers itself isolated.
	isolationThreshold = 3
)

// confirmation is the response to [CallConfirm].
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
	result.Output = fmt.Sprintf(registry.PartlyReachable+"%s can reach the instance, %s can't (%s)",
		strings.Join(reached, ", "), strings.Join(missed, ", "), r.Result.Output)
	result.SeenBy = slices.Concat(reached, missed)
	return true
}

func (c *Checker) askOthers(ctx context.Context, nodes []string, r *Run) (results []confirmation) {
	target := probe.Target{Address: r.Instance.addressOf(&r.Check), Port: cmp.Or(r.Instance.Port, r.Check.Port), Check: r.Check}
	target.Check.Name = string(r.Check.Type) // The other node would refuse the long names of Consul's API.
	request, err := json.Marshal(target)
	if err != nil {
		return nil
	}
	for _, response := range c.callAll(ctx, nodes, CallConfirm, request, time.Duration(r.Check.Timeout)+confirmDelay) {
		var result confirmation
		if json.Unmarshal(response, &result) == nil {
			results = append(results, result)
		}
	}
	slices.SortFunc(results, func(a, b confirmation) int { return strings.Compare(a.Node, b.Node) }) // for a stable output
	return results
}

// HandleConfirm handles [CallConfirm].
func (c *Checker) HandleConfirm(ctx context.Context, request []byte) ([]byte, error) {
	var target probe.Target
	err := json.Unmarshal(request, &target)
	// Another node must not make this one send a request that no client could register.
	registered := registry.Instance{
		Service: "s", ID: "i", Port: target.Port, Weight: 1, Checks: []registry.Check{target.Check},
		Address: strings.ReplaceAll(target.Address, "_", "x"), // Consul's API allows underscores.
	}
	if err := cmp.Or(err, registered.Validate()); err != nil {
		return nil, fmt.Errorf("invalid request to confirm a check: %w", err)
	}
	target.Close = true // The next confirmation must not use this connection: the instance may accept no new ones by then.
	// A confirmation above the limit does not wait. The other node asks again after its next run.
	result, _ := c.confirmLimit.probe(ctx, c.config.Prober, target, nil)
	return json.Marshal(confirmation{Node: c.config.Name, Result: result})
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
