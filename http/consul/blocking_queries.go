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

// query holds the parameters that are common to all reads of the catalog.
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
		q.mode = "consistent"
		q.consistency.Linearizable = true
	case stale:
		q.mode = "stale"
		if maxStale > 0 {
			q.consistency.MaxStale = &maxStale
		}
	default:
		q.mode = "leader"
		q.consistency.Latest = true
	}
	return q, nil
}

// read returns the state for a read of the catalog, and sets the headers of the response. A
// blocking query first waits for change. indexOf must return the index that such a change
// increases, which the client gets as X-Consul-Index.
func (c *call) read(change node.Poll, indexOf func(node.View) (uint64, error)) (node.View, error) {
	q, err := c.query()
	if err != nil {
		return node.View{}, err
	}

	view, err := c.readOrWait(q, change)
	if errors.Is(err, fault.ErrTooStale) {
		// Consul asks the leader if its state is older than max_stale.
		view, err = c.node.Read(c.request.Context(), c.caller, node.Consistency{Linearizable: true})
	}
	if err != nil {
		return view, err
	}

	index, err := indexOf(view)
	if err != nil {
		return view, err
	}
	reachedClientIndex := q.index <= view.Index()
	if reachedClientIndex && !change.Nothing {
		// The client's index must not go back. A node that was restarted may have given it a higher
		// one than indexOf.
		index = max(index, q.index)
	}
	c.setQueryHeaders(q, view, index)
	return view, nil
}

// readOrWait returns the state immediately, or after the change if the query blocks.
func (c *call) readOrWait(q query, change node.Poll) (node.View, error) {
	ctx := c.request.Context()
	hasForeignIndex := change.Nothing && q.index > 1 // see [call.readNothing]
	if q.index == 0 || hasForeignIndex {
		return c.node.Read(ctx, c.caller, q.consistency)
	}

	change.After = q.index
	change.Timeout = q.wait
	if q.index == 1 && c.node.Applied() == 0 {
		change.After = 0 // Before the first write, responses have the index 1 in place of 0.
	}
	return c.node.Wait(ctx, c.caller, q.consistency, change)
}

// setQueryHeaders tells the client the index of the response, and how fresh the state is.
func (c *call) setQueryHeaders(q query, view node.View, index uint64) {
	index = max(index, 1) // With the index 0, the client's next query would not block.

	// The names of the headers are in Go's canonical form, so that Set need not convert them.
	c.header.Set("X-Consul-Index", strconv.FormatUint(index, 10))
	c.header.Set("X-Consul-Knownleader", strconv.FormatBool(c.node.HasLeader()))
	c.header.Set("X-Consul-Lastcontact", strconv.FormatInt(view.Age.Milliseconds(), 10))
	c.header.Set("X-Consul-Effective-Consistency", q.mode)
	c.header.Set("X-Consul-Query-Backend", "blocking-query")
	if c.params.Has("cached") { // The state of this node takes the place of an agent's cache.
		c.header.Set("X-Cache", "HIT")
		c.header.Set("Age", "0") // With a leader, the state keeps receiving changes.
		if !c.node.HasLeader() {
			c.header.Set("Age", strconv.Itoa(int(view.Age.Seconds())))
		}
	}
}

// readAll is [call.read] for a response that depends on all services.
func (c *call) readAll() (node.View, error) {
	changeIndex := func(v node.View) (uint64, error) { return v.ChangeIndex(), nil }
	return c.read(node.Poll{AnyService: true}, changeIndex)
}

// readNothing is [call.read] for a response that never changes. The index of such a response is
// always 1. A client that sends a higher index got it elsewhere, so it gets the response
// immediately.
func (c *call) readNothing() error {
	_, err := c.read(node.Poll{Nothing: true}, func(node.View) (uint64, error) { return 1, nil })
	return err
}

// readLatest returns the state for the agent's endpoints. They must show what the caller's host has
// written, even if it wrote through another node.
func (c *call) readLatest() (node.View, error) {
	return c.node.Read(c.request.Context(), c.caller, node.Consistency{Latest: true})
}
