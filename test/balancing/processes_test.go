package balancing

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// The roles of the processes.
const (
	roleServer = "server"
	roleCaller = "caller"
)

const service = "work"

// scenario describes what happens to the servers during a measurement.
type scenario string

const (
	someSlow     scenario = "a fifth of the servers three times slower"
	changingSlow scenario = "slowness changes: each server three times slower for 5 s out of 25 s"
	oneFails     scenario = "one server fails immediately for a third of the run"
)

var scenarios = []scenario{someSlow, changingSlow, oneFails}

// period is the time that a measurement covers.
type period struct {
	Start    time.Time
	Duration time.Duration
}

// serverConfig is the only value that a server receives.
type serverConfig struct {
	Scenario        scenario
	Server, Servers int           // number of this server, and of all servers
	ServiceTime     time.Duration // mean time for a call, if the server is not slow
	Period          period
}

// slowdown returns by which factor calls take longer at a time.
func (c serverConfig) slowdown(now time.Time) float64 {
	const interval, slow = 25 * time.Second, 5 * time.Second
	// The servers are slow one after the other, so that a fifth of them is slow at any time.
	offset := interval * time.Duration(c.Server) / time.Duration(c.Servers)
	position := (now.Sub(c.Period.Start) + offset + interval) % interval // The warm-up is before the start.
	if c.Scenario == someSlow && c.Server < c.Servers/5 || c.Scenario == changingSlow && position < slow {
		return 3
	}
	return 1
}

// fails reports whether calls fail immediately at a time.
func (c serverConfig) fails(now time.Time) bool {
	at := now.Sub(c.Period.Start)
	return c.Scenario == oneFails && c.Server == 0 && at >= c.Period.Duration/3 && at < c.Period.Duration*2/3
}

// workers is how many calls a server handles concurrently. Other calls wait in a queue.
const workers = 8

// runServer sends its address, receives its configuration, and serves until its input ends.
func runServer(in *json.Decoder, out *json.Encoder) error {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if err := out.Encode(listener.Addr().(*net.TCPAddr).AddrPort()); err != nil {
		return err
	}
	var c serverConfig
	if err := in.Decode(&c); err != nil {
		return err
	}
	queue := make(chan struct{}, workers)
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if c.fails(time.Now()) {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		queue <- struct{}{}
		time.Sleep(time.Duration(rand.ExpFloat64() * float64(c.ServiceTime) * c.slowdown(time.Now())))
		<-queue
	})
	server := &http.Server{Handler: mesh.Handler(handler), ReadHeaderTimeout: time.Minute}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	if err := in.Decode(new(any)); err != io.EOF {
		return err
	}
	err = server.Close()
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return err
}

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
	transport, err := mesh.New(instances(c.Instances), mesh.WithStrategy(c.Strategy), mesh.WithRetries(0), mesh.WithTryTimeout(0),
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

type instances []registry.Instance

func (i instances) Discover(context.Context, string) ([]registry.Instance, error) { return i, nil }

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
