package mesh

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/lb/traffic"
)

// This file counts calls and tries for the reports to the registry.

// report counts a try, and its call if that has waited for the end of the response body.
func (t *try) report(o outcome.Outcome) {
	c := t.call
	counter := c.transport.counter
	if counter == nil {
		return
	}
	start := t.start
	if t.connected {
		// Otherwise a version with few calls would seem slow, because more of them need a handshake.
		start = t.connectedAt
	}
	reported := t.forReport()
	reported.Outcome = o.ForReport()
	reported.Latency = c.latency(start, t.decidedAt)
	t.timer.stall.Adjust(&reported)
	counter.AddTry(c.service.name, reported)
	if t.reportsCall {
		counter.AddCall(c.service.name, c.latency(c.start, t.decidedAt), reported.Result.Failed())
	}
}

// forReport returns what is known about a try when it starts.
func (t *try) forReport() traffic.Try {
	return traffic.Try{
		Instance: t.picked.Instance(),
		Retry:    t.number > 0,
		Policy:   t.picked.Policy(),
		Pinned:   t.picked.Pinned(),
		Keyed:    t.picked.Keyed(),
	}
}

// report counts a call with the try that its caller gets.
func (c *call) report(best *try) {
	switch cause := best.outcome.Cause; {
	case c.transport.counter == nil:
	case best.reportsAtEnd:
		best.reportsCall = true
	case cause == outcome.InvalidRequest, cause == outcome.Canceled:
	default:
		failed := best.response == nil || best.outcome.ForReport().Result.Failed()
		c.transport.counter.AddCall(c.service.name, c.latency(c.start, time.Now()), failed)
	}
}

// reportWithoutTry counts a call that has found no instance.
func (c *call) reportWithoutTry(err error) {
	counter := c.transport.counter
	if counter == nil || errors.Is(c.ended(), context.Canceled) {
		return
	}
	if !errors.Is(err, ErrRefused) {
		counter.AddTry(c.service.name, traffic.NoInstance())
	}
	counter.AddCall(c.service.name, c.latency(c.start, time.Now()), true)
}

func (c *call) latency(start, end time.Time) time.Duration {
	if c.stream {
		return traffic.NotMeasured
	}
	return end.Sub(start)
}
