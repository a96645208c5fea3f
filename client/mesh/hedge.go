package mesh

import (
	"cmp"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/client/outcome"
)

// Hedging configures hedged requests. If an instance is slow to respond, the request is also sent
// to another instance, and the first response with a status below 400 wins. Each extra request
// counts against the retry budget.
//
// A request is hedged only if it is idempotent and has no trailers. If the request has a body, its
// GetBody field must be set.
type Hedging struct {
	// After is how long to wait for a response before sending each hedged request.
	After time.Duration

	// Max is the maximum number of hedged requests per call, not counting the original request. The
	// default is 1.
	Max int
}

func (h *Hedging) isValid() bool { return h.After > 0 && h.Max >= 0 }

// minSlowResponse is the shortest time after which a response is slow.
// A shorter delay does not suggest a hung instance.
const minSlowResponse = 50 * time.Millisecond

// hedgeGroup is a try together with the hedges that start because its response is late. There are
// two reasons for a hedge: the delay of [WithHedging] has passed, or a GET or HEAD is slow.
type hedgeGroup struct {
	call     *call
	first    *try
	timer    *time.Timer   // calls [hedgeGroup.run]
	returned chan *try     // each try, when it has failed or has its response headers
	decided  chan struct{} // closed when best is final

	// The goroutine of [hedgeGroup.run] owns the rest, and the call.
	delay   time.Duration // until the next hedge
	forSlow bool          // whether the next hedge is for a slow response, and counts as a retry
	hedges  int           // of [WithHedging]
	running []*try
	best    *try
}

// sendWithHedges sends a try that has its connection. It returns that try or a better one. The try
// runs in the caller's goroutine, so a fast call needs no other.
func (c *call) sendWithHedges(first *try) *try {
	if !c.canHedge() || first.picked.LastResort() {
		first.send()
		return first
	}
	g := c.transport.unusedHedgeGroup()
	g.call = c
	g.first = first
	g.planHedgeAfter(first, first.connectedAt)
	g.timer.Reset(g.delay)
	first.send()
	if g.timer.Stop() {
		c.transport.keepUnused(g)
		return first
	}
	first.complete()
	g.returned <- first
	<-g.decided
	return g.best
}

// unusedHedgeGroup returns a group that has never run. Most calls need no hedge, so their groups
// are reused. That saves the allocation of a timer and two channels.
func (t *Transport) unusedHedgeGroup() *hedgeGroup {
	if g, ok := t.hedgeGroups.Get().(*hedgeGroup); ok {
		return g
	}
	g := &hedgeGroup{returned: make(chan *try), decided: make(chan struct{})}
	g.timer = time.AfterFunc(never, g.run)
	return g
}

// keepUnused keeps a group for another call. Its timer must have been stopped before it fired.
func (t *Transport) keepUnused(g *hedgeGroup) {
	g.call = nil
	g.first = nil
	t.hedgeGroups.Put(g)
}

// canHedge reports whether a request may be sent to several instances at the same time. The caller
// sets the values of a trailer while the body is read, so only one try at a time can read them.
//
// The proxy never hedges. Its callers can't mark a long poll with [WithStream], and the copy of a
// long poll would take a message that nobody receives.
func (c *call) canHedge() bool { return c.proxied == nil && c.isRepeatable() && c.req.Trailer == nil }

// hedgesIfSlow reports whether a slow response is a reason for a hedge.
func (c *call) hedgesIfSlow() bool {
	expectsResponseSoon := c.isRead() && !c.stream
	return expectsResponseSoon && c.retriesLeft() > 0
}

// planHedgeAfter sets when a try is slow, and when the next hedge follows it.
func (g *hedgeGroup) planHedgeAfter(t *try, start time.Time) {
	c := g.call
	slow := c.slowAfter(start, slowResponse)
	t.slowAt = start.Add(max(slow, minSlowResponse))

	g.delay = never
	if c.hedging != nil && g.hedges < cmp.Or(c.hedging.Max, 1) {
		g.delay = c.hedging.After
	}
	slowComesFirst := slow >= minSlowResponse && slow <= g.delay
	g.forSlow = slowComesFirst && c.hedgesIfSlow()
	if g.forSlow {
		g.delay = slow
	}
}

// run starts hedges until the best try is known, and then ends the others.
func (g *hedgeGroup) run() {
	defer close(g.decided)
	g.running = []*try{g.first}
	due := g.addHedge()
	for {
		select {
		case <-due:
			due = g.addHedge()
		case t := <-g.returned:
			g.compare(t)
			if g.isDecided() {
				g.endOthers()
				return
			}
			switch {
			case g.best.response != nil:
				due = nil // The service is failing, not slow. Retries handle that.
				g.best.prefetchResponse()
			case !t.sent && !t.outcome.IsIdentityFailure():
				due = g.replaceHedge()
			}
		}
	}
}

// addHedge starts the planned hedge, if the retries and the retry budget allow it.
// It returns when the next one is due, or nil.
func (g *hedgeGroup) addHedge() <-chan time.Time {
	c := g.call
	if g.forSlow && c.retriesLeft() <= 0 { // A resend has taken the last one.
		return nil
	}
	if !c.spendBudget() {
		return nil
	}
	t, ok := c.startParallelTry()
	if !ok {
		c.service.budget.Refund()
		return nil
	}
	if !g.forSlow {
		g.hedges++
	} else if c.retries.Add(1) > int64(c.limits.Retries) { // A resend has taken it just now.
		t.discard()
		c.service.budget.Refund()
		return nil
	}
	return g.launch(t)
}

// replaceHedge starts a hedge in place of one that was not sent, and is already paid for.
// It returns when the next one is due, or nil.
func (g *hedgeGroup) replaceHedge() <-chan time.Time {
	if t, ok := g.call.startParallelTry(); ok {
		return g.launch(t)
	}
	return nil
}

func (g *hedgeGroup) launch(t *try) <-chan time.Time {
	g.planHedgeAfter(t, t.start)
	g.running = append(g.running, t)
	go func() {
		t.complete()
		g.returned <- t
	}()
	return time.After(g.delay)
}

// compare keeps a try that has returned if it is the best so far. In a tie, the earlier try wins.
func (g *hedgeGroup) compare(t *try) {
	g.running = slices.DeleteFunc(g.running, func(other *try) bool { return other == t })
	switch {
	case g.best == nil:
		g.best = t
	case t.outcome.Cause == outcome.Success, t.number < g.best.number:
		g.best = better(t, g.best)
	default:
		g.best = better(g.best, t)
	}
}

// isDecided reports whether the best try so far is final. After an error status, the group waits
// for earlier tries, which may have caused the error. For example, an earlier try may have deleted
// the resource, or may hold the idempotency key.
func (g *hedgeGroup) isDecided() bool {
	switch {
	case g.best.outcome.Cause == outcome.Success, len(g.running) == 0:
		return true
	case !g.best.hasFinalResponse():
		return false
	default:
		earliest := g.running[0]
		return earliest.number > g.best.number
	}
}

func (g *hedgeGroup) endOthers() {
	for _, t := range g.running {
		t.loseTo(&g.best.contender)
	}
	for range g.running {
		loser := <-g.returned
		loser.closeResponse()
	}
}
