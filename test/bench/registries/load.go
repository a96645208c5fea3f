package main

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// result has the figures of one measurement. A figure that does not apply is 0.
type result struct {
	rate     float64 // successful operations per second
	p50, p99 float64 // of successful operations, in ms
	cpu      float64 // of all servers for a successful operation, in µs
	memory   float64 // in MiB
	cores    float64 // CPU time of all servers, in percent of the elapsed time
	failures

	latencies []float64 // of successful operations, in ms
}

// failures counts failed operations and wrong responses.
type failures struct {
	count int
	first error
}

func (f *failures) add(other failures) {
	f.count, f.first = f.count+other.count, cmp.Or(f.first, other.first)
}

// note counts err unless it is nil.
func (f *failures) note(err error) {
	if err != nil {
		f.add(failures{1, err})
	}
}

// summarize returns the result of operations with the given latencies in ms.
func summarize(latencies []float64, cpu time.Duration) result {
	if len(latencies) == 0 {
		return result{}
	}
	return result{
		p50: median(latencies), p99: percentile(latencies, 99), latencies: latencies,
		cpu: float64(cpu.Microseconds()) / float64(len(latencies)),
	}
}

// percentile returns the smallest value that p percent of the values do not exceed.
func percentile(values []float64, p float64) float64 {
	return slices.Sorted(slices.Values(values))[int(math.Ceil(p*float64(len(values))/100))-1]
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func millisecondsSince(t time.Time) float64 { return time.Since(t).Seconds() * 1000 }

// load is a number of clients. Each starts an operation when its last one has ended.
type load struct {
	cluster *cluster
	clients []connection
	started atomic.Int64 // operations, in all runs
}

// operation gets a number that counts from 0.
type operation func(ctx context.Context, node connection, n int) error

// newLoad spreads the clients over the hosts.
func newLoad(c *cluster, clients int, hosts ...string) (*load, error) {
	l := &load{cluster: c}
	for n := range clients {
		if c.sharesConnection && n >= len(hosts) {
			l.clients = append(l.clients, l.clients[n%len(hosts)])
			continue
		}
		client, err := c.connect(hosts[n%len(hosts)])
		if err != nil {
			l.close()
			return nil, err
		}
		l.clients = append(l.clients, client)
	}
	return l, nil
}

func (l *load) close() {
	for _, client := range l.clients {
		client.close()
	}
}

// run repeats the operation until done reports true for the number of the next one.
func (l *load) run(ctx context.Context, do operation, done func(n int) bool) result {
	ctx, cancel := context.WithTimeout(ctx, 2*waitLimit)
	defer cancel()
	var (
		mu        sync.Mutex
		latencies []float64
		failed    failures
		clients   sync.WaitGroup
	)
	began, cpu := time.Now(), l.cluster.cpuTime()
	for _, client := range l.clients {
		clients.Go(func() {
			for ctx.Err() == nil {
				n := int(l.started.Add(1)) - 1
				if done(n) {
					return
				}
				sent := time.Now()
				err := do(ctx, client, n)
				latency := millisecondsSince(sent)
				mu.Lock()
				if failed.note(err); err == nil {
					latencies = append(latencies, latency)
				}
				mu.Unlock()
			}
		})
	}
	clients.Wait()
	elapsed := time.Since(began)
	failed.note(ctx.Err())
	r := summarize(latencies, l.cluster.cpuTime()-cpu)
	r.rate, r.failures = float64(len(latencies))/elapsed.Seconds(), failed
	return r
}

// runFor measures for d, after a warm-up that opens the connections. Failures of the warm-up count too. A slow system
// gets more time, so that the start and the end of the load do not decide its figures.
func (l *load) runFor(ctx context.Context, do operation, d time.Duration) result {
	warmUp := l.run(ctx, do, l.after(d/6, 1))
	r := l.run(ctx, do, l.after(d, 10))
	r.add(warmUp.failures)
	return r
}

// after ends a run when d has passed and the run has started the given number of operations per client, on average.
func (l *load) after(d time.Duration, operations int) (done func(n int) bool) {
	end, least := time.Now().Add(d), int(l.started.Load())+operations*len(l.clients)
	return func(n int) bool { return n >= least && time.Now().After(end) }
}
