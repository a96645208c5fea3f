package consul

import (
	"cmp"
	"errors"
	"strconv"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/node"
)

// defaultWait is how long a blocking query without the parameter wait lasts, as in Consul.
const defaultWait = 5 * time.Minute

// query has the parameters that all reads of the catalog have.
type query struct {
	consistency node.Consistency
	mode        string // Consul's name for the consistency
	index       uint64 // 0 unless it is a blocking query
	wait        time.Duration
}

func (c *call) query() (q query, err error) {
	if text := c.params.Get("index"); text != "" {
		if q.index, err = strconv.ParseUint(text, 10, 64); err != nil {
			return q, badRequest("Invalid index %.100q", text)
		}
	}
	if q.wait, err = time.ParseDuration(cmp.Or(c.params.Get("wait"), "0")); err != nil {
		return q, badRequest("Invalid wait time: %v", err)
	}
	if q.wait <= 0 {
		q.wait = defaultWait
	}
	maxStale, err := time.ParseDuration(cmp.Or(c.params.Get("max_stale"), "0"))
	if err != nil {
		return q, badRequest("Invalid max_stale value: %v", err)
	}
	stale := c.params.Has("stale") || c.params.Has("cached") || maxStale > 0
	switch {
	case stale && c.params.Has("consistent"):
		return q, badRequest("Cannot specify ?stale or ?cached with ?consistent, conflicting semantics.")
	case c.params.Has("consistent"):
		q.mode, q.consistency.Linearizable = "consistent", true
	case stale:
		if q.mode = "stale"; maxStale > 0 {
			q.consistency.MaxStale = &maxStale
		}
	default:
		q.mode, q.consistency.Latest = "leader", true
	}
	return q, nil
}

// read returns the state for a read of the catalog. A blocking query first waits for the change. The function indexOf
// returns the index that this change moves.
func (c *call) read(change node.Poll, indexOf func(node.View) (uint64, error)) (node.View, error) {
	q, err := c.query()
	if err != nil {
		return node.View{}, err
	}
	ctx := c.request.Context()
	var view node.View
	if change.After, change.Timeout = q.index, q.wait; q.index == 0 || (change.Nothing && q.index > 1) {
		view, err = c.node.Read(ctx, c.caller, q.consistency)
	} else {
		if q.index == 1 && c.node.Applied() == 0 {
			change.After = 0 // Before the first write, responses have the index 1 in place of 0.
		}
		view, err = c.node.Wait(ctx, c.caller, q.consistency, change)
	}
	if errors.Is(err, fault.ErrTooStale) { // Consul asks the leader then.
		view, err = c.node.Read(ctx, c.caller, node.Consistency{Linearizable: true})
	}
	if err != nil {
		return view, err
	}
	index, err := indexOf(view)
	if err != nil {
		return view, err
	}
	if q.index <= view.Index() && !change.Nothing {
		index = max(index, q.index) // It must not go back. A node that was restarted may have given the client a higher one.
	}
	c.describe(q, view, index)
	return view, nil
}

func (c *call) describe(q query, view node.View, index uint64) {
	// These are the canonical forms of the names, which saves their conversion.
	c.header.Set("X-Consul-Index", strconv.FormatUint(max(index, 1), 10)) // Clients do not wait with the index 0.
	c.header.Set("X-Consul-Knownleader", strconv.FormatBool(c.node.HasLeader()))
	c.header.Set("X-Consul-Lastcontact", strconv.FormatInt(view.Age.Milliseconds(), 10))
	c.header.Set("X-Consul-Effective-Consistency", q.mode)
	c.header.Set("X-Consul-Query-Backend", "blocking-query")
	if c.params.Has("cached") { // The state of this node takes the place of an agent's cache.
		c.header.Set("X-Cache", "HIT")
		c.header.Set("Age", "0") // as long as the cache receives changes
		if !c.node.HasLeader() {
			c.header.Set("Age", strconv.Itoa(int(view.Age.Seconds())))
		}
	}
}

// readAll is [call.read] for a response that any change of a service may change.
func (c *call) readAll() (node.View, error) {
	return c.read(node.Poll{AnyService: true}, func(v node.View) (uint64, error) { return v.ChangeIndex(), nil })
}

// readNothing is [call.read] for a response that never changes. Its index is 1.
// A client with a higher one gets the response immediately.
func (c *call) readNothing() error {
	_, err := c.read(node.Poll{Nothing: true}, func(node.View) (uint64, error) { return 1, nil })
	return err
}

// readLatest returns the state for a read of the agent, which must show what the host has written through any node.
func (c *call) readLatest() (node.View, error) {
	return c.node.Read(c.request.Context(), c.caller, node.Consistency{Latest: true})
}
