package mesh

import (
	"math"
	"sync"
	"time"

	"github.com/musterhq/muster/lb"
)

// serverLoad computes the load of a server. It is safe for concurrent use.
//
// The expected latency follows from Little's law: the average number of requests in flight, divided by the responses
// per second. Running requests count, too. So a server that becomes slow reports that before its slow responses are
// finished.
type serverLoad struct {
	mu        sync.Mutex
	inFlight  int
	updated   time.Time
	work      float64 // seconds spent on requests, decaying
	responses float64 // successful responses, decaying
	latency   float64 // seconds, as last reported
}

// A request is a load for at most loadLimitLatencies times the usual latency. A longer one does not count as a response
// either, so the limit hardly changes the latency that follows from both. If the server becomes slow, the latency and the
// limit grow together.
const (
	minLoadLimit       = 10 * time.Millisecond
	loadLimitLatencies = 3
)

// The decay time of a serverLoad is the time of a few responses: longer is more exact, shorter notices changes sooner.
const (
	minLoadDecay       = 250 * time.Millisecond
	loadDecayResponses = 4
)

// begin adds a request. It returns how long the request can be a load.
func (l *serverLoad) begin() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update()
	l.inFlight++
	return max(minLoadLimit, time.Duration(loadLimitLatencies*l.latency*float64(time.Second)))
}

// end counts the end of a request. Failed ones are not responses: otherwise a server that fails immediately would report
// the best latency.
func (l *serverLoad) end(failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update()
	l.inFlight--
	if !failed {
		l.responses++
	}
}

func (l *serverLoad) update() {
	now := time.Now()
	decayTime := max(minLoadDecay.Seconds(), loadDecayResponses*l.latency)
	keep := math.Exp(-now.Sub(l.updated).Seconds() / decayTime)
	l.work = l.work*keep + float64(l.inFlight)*decayTime*(1-keep)
	l.responses *= keep
	l.updated = now
}

// report returns the load for a response. The response counts as finished.
func (l *serverLoad) report() lb.Load {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update()
	l.latency = l.work / (l.responses + 1)
	inFlight := max(1, l.inFlight) // The request of this report may have taken so long that it is no load any more.
	return lb.Load{InFlight: float64(inFlight), Latency: time.Duration(l.latency * float64(time.Second))}
}
