package balancing

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

const (
	roleCaller = "caller"
	service    = "work"
)

// callerConfig is the only value that a caller receives.
type callerConfig struct {
	Strategy  string
	Instances []registry.Instance
	Rate      float64       // calls per second
	Warmup    time.Duration // before the period
	Period    period
}

// calls are the results of the calls of one or more callers.
type calls struct {
	Latencies []time.Duration // of successful calls, from the time at which they were due
	Failed    int
}

// runCaller reports that it is ready, receives its configuration, makes calls, and sends their results.
func runCaller(in *json.Decoder, out *json.Encoder) error {
	if err := out.Encode("ready"); err != nil {
		return err
	}
	var c callerConfig
	if err := in.Decode(&c); err != nil {
		return err
	}
	// Retries, breakers, ejection and timeouts would hide the effect of the strategy.
	noBreaker := breaker.DefaultConfig()
	noBreaker.ConsecutiveFailures, noBreaker.FailureRate = 1<<30, 0
	transport, err := mesh.New(sourcetest.Fixed(c.Instances), mesh.WithStrategy(c.Strategy), mesh.WithRetries(0),
		mesh.WithTryTimeout(0),
		mesh.WithBalancer(lb.WithBreaker(noBreaker), lb.WithEjection(lb.Ejection{ConsecutiveFailures: -1})))
	if err != nil {
		return err
	}
	results := c.makeCalls(&http.Client{Transport: transport, Timeout: 10 * time.Second})
	if err := transport.Close(); err != nil {
		return err
	}
	return out.Encode(results)
}

// makeCalls makes calls at random times, like many independent users, and does not wait for earlier calls.
func (c callerConfig) makeCalls(client *http.Client) (results calls) {
	var mu sync.Mutex
	var running sync.WaitGroup
	for due := c.Period.Start.Add(-c.Warmup); due.Before(c.Period.Start.Add(c.Period.Duration)); {
		due = due.Add(time.Duration(rand.ExpFloat64() / c.Rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		running.Go(func() {
			err := call(client)
			latency := time.Since(due)
			if due.Before(c.Period.Start) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				results.Failed++
			} else {
				results.Latencies = append(results.Latencies, latency)
			}
		})
	}
	running.Wait()
	return results
}

func call(client *http.Client) error {
	ctx := mesh.WithKey(context.Background(), strconv.FormatUint(rand.Uint64(), 36)) // for rendezvous hashing
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+service+"/", http.NoBody)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, response.Body)
	if response.StatusCode != http.StatusOK {
		err = errors.Join(err, errors.New(response.Status))
	}
	return errors.Join(err, response.Body.Close())
}
