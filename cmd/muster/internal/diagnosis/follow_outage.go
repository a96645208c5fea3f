package diagnosis

import (
	"errors"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
)

// outage tracks the failures of the reads of the history.
type outage struct {
	after        time.Duration // how long reads must fail before that is reported; an election takes less
	failingSince time.Time     // zero if the last read has succeeded
	isDown       bool          // the outage was reported
}

// update takes the result of a read that started at began. It returns
// one event if an outage has begun or ended, and otherwise none.
func (o *outage) update(began time.Time, err error) []api.HistoryEvent {
	if err == nil {
		since, wasDown := o.failingSince, o.isDown
		o.failingSince = time.Time{}
		o.isDown = false
		if !wasDown {
			return nil
		}
		duration := time.Since(since).Round(time.Second)
		return o.event(since, "the Muster cluster is available again after "+duration.String())
	}

	if o.failingSince.IsZero() {
		o.failingSince = began
	}
	if o.isDown || time.Since(o.failingSince) < o.after {
		return nil
	}
	o.isDown = true
	problem := "cannot follow events: "
	switch {
	case apiclient.IsOutage(err):
		problem = "the Muster cluster is unavailable: "
	case errors.Is(err, api.ErrUnauthorized):
		problem = "cannot follow events until you replace the rejected credentials: "
	}
	return o.event(o.failingSince, problem+err.Error())
}

func (o *outage) event(since time.Time, message string) []api.HistoryEvent {
	return []api.HistoryEvent{{
		Kind:        api.KindCluster,
		Message:     message,
		Time:        since.UTC(),
		End:         time.Now().UTC(),
		Ongoing:     o.isDown,
		Transitions: []api.Transition{},
	}}
}
