package http

import (
	"errors"
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/node"
)

const (
	defaultWait = 5 * time.Second  // for min_index
	defaultPoll = 30 * time.Second // for a change after index
)

// viewParams choose the state that a read gets. They have no other effect on the body of the
// response.
var viewParams = []string{
	api.ParamConsistency, api.ParamMaxStale, api.ParamMinIndex, api.ParamCluster, api.ParamIndex, api.ParamWait,
}

func (p *params) consistency() node.Consistency {
	c := p.minIndex()
	if maxStale, ok := p.duration(api.ParamMaxStale); ok {
		c.MaxStale = new(maxStale)
	}
	if level, ok := p.text(api.ParamConsistency); ok {
		c.Linearizable = level == api.Linearizable
		if !c.Linearizable {
			p.fail(api.ParamConsistency, "must be %s, not %q", api.Linearizable, level)
		}
	}
	return c
}

// minIndex takes only the parameters for the minimum index.
func (p *params) minIndex() node.Consistency {
	c := node.Consistency{Wait: defaultWait}
	c.Cluster, _ = p.text(api.ParamCluster)
	var hasIndex bool
	c.MinIndex, hasIndex = p.index(api.ParamMinIndex)
	if wait, ok := p.duration(api.ParamWait); ok {
		c.Wait = wait
		if !hasIndex {
			p.fail(api.ParamWait, "can only be used together with %s", api.ParamMinIndex)
		}
	}
	return c
}

// read takes the parameters for consistency, and returns a view of the state that satisfies them.
// The handler must have taken its own parameters before, because read refuses all that remain.
func (h *handler) read(w *response, r *nethttp.Request, p *params) (node.View, error) {
	c := p.consistency()
	if err := p.err(); err != nil {
		return node.View{}, err
	}
	return w.describe(h.node.Read(r.Context(), w.caller, c))
}

// readOrPoll is like read. If the request has an index, it is a long poll for a change after that
// index.
func (h *handler) readOrPoll(w *response, r *nethttp.Request, p *params, change node.Poll) (node.View, error) {
	index, polls := p.index(api.ParamIndex)
	if !polls {
		return h.read(w, r, p)
	}

	change.After = index
	change.Timeout = defaultPoll
	wait, hasWait := p.duration(api.ParamWait)
	c := p.consistency()
	if hasWait {
		change.Timeout = wait
		c.Wait = wait
	}
	if err := p.err(); err != nil {
		return node.View{}, err
	}
	return w.describe(h.node.Wait(r.Context(), w.caller, c, change))
}

// describe sets the headers with the index and the age of the state that a read has returned. It
// returns its arguments.
func (w *response) describe(view node.View, err error) (node.View, error) {
	if err == nil {
		w.setIndex(view.Index())
	}
	if err == nil || errors.Is(err, fault.ErrTooStale) {
		w.setAge(view.Age)
	}
	return view, err
}
