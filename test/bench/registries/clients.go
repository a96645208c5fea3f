package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
)

// The three nodes share one core, and the clients another. So the clients can't take CPU time from the nodes.
const nodeCPU, clientCPU = "1", "0"

// floodConnections is how many connections a flood keeps in progress at the leader.
const floodConnections = 3000

// fleet is a cluster of Muster with many SDK clients.
type fleet struct {
	*cluster
	clients int
	workers []*worker
	minute  time.Duration // the unit of the phases; shorter in trial runs

	atFollowers bool     // The clients can't connect to the leader.
	closed      []string // the addresses that refuse the clients' connections

	floodResponses atomic.Int64
}

// fleetResult is a column of the table.
type fleetResult struct {
	name                     string
	coldStart, flood, outage phase
	floodRate                float64 // responses per second

	// At rest.
	requests, heartbeats float64 // per second
	cores, leaderCores   float64
	memory               float64 // in MiB
	drain                time.Duration
	confirmed            int

	restElections, drainElections int
}

// phase is a disturbance, up to the end of the next leases.
type phase struct {
	took                            time.Duration // until all clients worked, or until the limit
	missing                         int           // clients that did not work then
	connections, elections, expired int
}

// measure starts clients on an empty cluster, and takes them through the selected phases. It ends
// early if clients are missing after a phase.
func (f *fleet) measure(ctx context.Context, phases *regexp.Regexp) (r fleetResult, err error) {
	defer func() {
		for _, w := range f.workers {
			w.kill()
		}
	}()
	if r.coldStart, err = f.measurePhase(ctx, "cold start", f.startClients); err != nil || r.coldStart.missing > 0 {
		return r, err
	}
	if phases.MatchString("at rest") {
		if r.restElections, err = f.electionsDuring(func() error { return f.measureRest(ctx, &r) }); err != nil {
			return r, err
		}
	}
	if phases.MatchString("drain") {
		if r.drainElections, err = f.electionsDuring(func() error { return f.measureDrain(ctx, &r) }); err != nil {
			return r, err
		}
	}
	if phases.MatchString("outage") {
		if r.outage, err = f.measurePhase(ctx, "outage", f.restartNodes); err != nil || r.outage.missing > 0 {
			return r, err
		}
	}
	if phases.MatchString("flood") {
		r.flood, err = f.measurePhase(ctx, "flood", f.floodLeader)
		r.floodRate = float64(f.floodResponses.Load()) / (f.minute / 2).Seconds()
	}
	return r, err
}

// measurePhase calls disturb, and waits until all clients work.
// The function may correct the counts that the phase begins with.
func (f *fleet) measurePhase(
	ctx context.Context, name string, disturb func(context.Context, *phase) error,
) (p phase, err error) {
	before, err := f.counts(ctx)
	if err != nil {
		return p, err
	}
	if err := disturb(ctx, &before); err != nil {
		return p, err
	}
	began, working := time.Now(), 0
	for ; working < f.clients && time.Since(began) < 2*time.Minute &&
		ctx.Err() == nil; sleep(ctx, 250*time.Millisecond) {
		s, err := f.status(began)
		if err != nil {
			return p, err
		}
		working, p.took = s.Working, time.Since(began)
	}
	sleep(ctx, f.minute/3) // longer than a lease
	after, err := f.counts(ctx)
	p.missing, p.connections = f.clients-working, after.connections-before.connections
	p.elections, p.expired = after.elections-before.elections, after.expired-before.expired
	log.Printf("%s, %d clients, %s: %+v", f.name, f.clients, name, p)
	return p, err
}

func (f *fleet) status(since time.Time) (sum workerStatus, err error) {
	for _, w := range f.workers {
		s, err := w.status(workerRequest{Since: since, Closed: f.closed})
		if err != nil {
			return sum, fmt.Errorf("a process with clients has failed: %w", err)
		}
		sum.Working, sum.Connections = sum.Working+s.Working, sum.Connections+s.Connections
	}
	return sum, nil
}

// counts returns the connections since the start of the clients, and the other counts since the start of the nodes.
func (f *fleet) counts(ctx context.Context) (p phase, err error) {
	if p.elections, err = f.elections(); err != nil {
		return p, err
	}
	s, statusErr := f.status(time.Now())
	metrics, err := f.metrics(ctx)
	p.connections, p.expired = s.Connections, int(sumOf(metrics, "muster_leases_expired_total"))
	return p, cmp.Or(statusErr, err)
}

// elections returns how often a node has become the leader since the start of the nodes.
func (f *fleet) elections() (count int, _ error) {
	for _, host := range f.hosts {
		text, err := os.ReadFile(f.dataDir(host) + ".log")
		if err != nil {
			return 0, err
		}
		count += bytes.Count(text, []byte("acquired leadership"))
	}
	return count, nil
}

// electionsDuring returns how often a node becomes the leader while measure runs.
func (f *fleet) electionsDuring(measure func() error) (int, error) {
	before, err := f.elections()
	if err != nil {
		return 0, err
	}
	if err := measure(); err != nil {
		return 0, err
	}
	after, err := f.elections()
	return after - before, err
}

// metrics returns the metrics of all nodes in Prometheus's text format.
func (f *fleet) metrics(ctx context.Context) (text string, err error) {
	for _, host := range f.hosts {
		err = errors.Join(err, await(ctx, func(ctx context.Context) error {
			body, err := f.call(ctx, host, http.MethodGet, "/metrics", "")
			if err == nil {
				text += string(body)
			}
			return err
		}))
	}
	return text, err
}

// sumOf adds up all series of a metric.
func sumOf(metrics, name string) (sum float64) {
	for line := range strings.Lines(metrics) {
		if fields := strings.Fields(line); strings.HasPrefix(line, name) {
			value, _ := strconv.ParseFloat(fields[len(fields)-1], 64)
			sum += value
		}
	}
	return sum
}

func (f *fleet) call(ctx context.Context, host, method, path, body string) ([]byte, error) {
	node, err := f.connect(host)
	if err != nil {
		return nil, err
	}
	defer node.close()
	response, _, err := node.(musterConnection).call(ctx, method, path, body)
	return response, err
}

func (f *fleet) startClients(ctx context.Context, _ *phase) error {
	if _, err := f.call(ctx, f.hosts[0], http.MethodPut, drainedPath, `{"address":"10.0.0.1","port":1}`); err != nil {
		return err
	}
	if err := f.closeLeader(ctx); err != nil {
		return err
	}
	job := workerJob{Addrs: f.addresses(), Closed: f.closed, CAFile: f.caFile, Token: f.token}
	for ; job.First < f.clients; job.First += job.Count {
		job.Count = min(clientsPerWorker, f.clients-job.First)
		w, err := startWorker(job, clientCPU)
		if err != nil {
			return err
		}
		f.workers = append(f.workers, w)
	}
	return nil
}

func (f *fleet) addresses() (all []string) {
	for _, host := range f.hosts {
		all = append(all, host+clientPort)
	}
	return all
}

// closeLeader leaves the clients only the followers, if the fleet is meant to. They learn of it with the next status.
func (f *fleet) closeLeader(ctx context.Context) error {
	if !f.atFollowers {
		return nil
	}
	hosts, err := f.leaderFirst(ctx)
	if err == nil {
		f.closed = []string{hosts[leader] + clientPort}
	}
	return err
}

func (f *fleet) restartNodes(ctx context.Context, before *phase) (err error) {
	if f.atFollowers {
		f.closed = f.addresses() // Any node may become the leader.
		_, err = f.status(time.Now())
	}
	for _, host := range f.hosts {
		f.kill(host)
	}
	sleep(ctx, f.minute)
	for _, host := range f.hosts {
		err = errors.Join(err, f.start(host))
	}
	before.elections, before.expired = 1, 0 // The new processes count from 0, and need a first leader.
	return errors.Join(err, f.closeLeader(ctx))
}

// floodLeader opens connections to the leader as fast as it responds, each from another address.
func (f *fleet) floodLeader(ctx context.Context, _ *phase) error {
	hosts, err := f.leaderFirst(ctx)
	if err != nil {
		return err
	}
	message := []byte("GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
	if f.caFile != "" {
		message = clientHello()
	}
	ctx, cancel := context.WithTimeout(ctx, f.minute/2)
	defer cancel()
	var senders sync.WaitGroup
	for n := range floodConnections {
		senders.Go(func() {
			for ctx.Err() == nil {
				if sendOnce(ctx, dialerOf(f.clients+n), hosts[leader]+clientPort, message) {
					f.floodResponses.Add(1)
				}
			}
		})
	}
	senders.Wait()
	return nil
}

// sendOnce sends a message on a new connection, and reports whether a response has begun.
func sendOnce(ctx context.Context, dialer *net.Dialer, address string, message []byte) bool {
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, _ = conn.Write(message)
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// clientHello returns the first message of a TLS handshake. It can be sent again and again, so only the node computes.
func clientHello() []byte {
	ours, theirs := net.Pipe()
	defer ours.Close()
	go func() { _ = tls.Client(theirs, &tls.Config{ServerName: "localhost"}).Handshake() }()
	message := make([]byte, 16<<10)
	n, _ := ours.Read(message)
	return message[:n]
}

// measureRest measures while the clients only keep their leases and watches. A service that none of them watches
// changes each second, because the index of a real registry does not stand still.
func (f *fleet) measureRest(ctx context.Context, r *fleetResult) error {
	sleep(ctx, f.minute/2) // The clients have all just asked for the addresses of the nodes.
	hosts, err := f.leaderFirst(ctx)
	if err != nil {
		return err
	}
	before, err := f.metrics(ctx)
	onlyLeader := f.only(hosts[leader])
	began, cpu, leaderCPU := time.Now(), f.cpuTime(), onlyLeader.cpuTime()
	for i := (instance{number: f.clients * serviceSize}); err == nil && time.Since(began) < f.minute*3/2; i.version++ {
		_, err = f.call(ctx, hosts[leader], http.MethodPut, musterPath(i), i.document())
		sleep(ctx, time.Second)
	}
	seconds := time.Since(began).Seconds()
	r.cores, r.leaderCores = (f.cpuTime()-cpu).Seconds()/seconds, (onlyLeader.cpuTime()-leaderCPU).Seconds()/seconds
	after, afterErr := f.metrics(ctx)
	perSecond := func(name string) float64 { return (sumOf(after, name) - sumOf(before, name)) / seconds }
	r.requests, r.heartbeats = perSecond("muster_http_requests_total"), perSecond("muster_heartbeats_total")
	if err := cmp.Or(err, afterErr); err != nil {
		return err
	}
	r.memory, err = f.memory()
	return err
}

const drainedPath = "/v1/services/" + commonService + "/instances/drained"

// measureDrain deregisters an instance that all clients watch, and waits for their confirmations.
func (f *fleet) measureDrain(ctx context.Context, r *fleetResult) error {
	began := time.Now()
	body, err := f.call(ctx, f.hosts[0], http.MethodDelete, drainedPath+"?drain=60s", "")
	var response struct{ Confirmed int }
	err = cmp.Or(err, json.Unmarshal(body, &response))
	r.drain, r.confirmed = time.Since(began), response.Confirmed
	return err
}

// fleetTable returns a column for each result. The cells of what was not measured are empty.
func fleetTable(results []fleetResult) string {
	var lines [][]string
	add := func(name string, cell func(fleetResult) string) {
		line := []string{name}
		for _, r := range results {
			line = append(line, cell(r))
		}
		lines = append(lines, line)
	}
	measured := func(name, unit string, of func(fleetResult) float64) {
		add(name, func(r fleetResult) string { return figure{unit: unit}.format(of(r)) })
	}
	countedIfDrained := func(name string, count func(fleetResult) int) {
		add(name, func(r fleetResult) string {
			if r.drain == 0 { // The run has ended before the drain.
				return ""
			}
			return strconv.Itoa(count(r))
		})
	}
	addPhase := func(name string, of func(fleetResult) phase) {
		add(name+": until all clients work", func(r fleetResult) string {
			if p := of(r); p.missing > 0 {
				return fmt.Sprintf("%s missing after %.0f s", humanize.Comma(int64(p.missing)), p.took.Seconds())
			}
			return figure{unit: " s"}.format(of(r).took.Seconds())
		})
		counted := func(what string, count func(phase) int) {
			add(name+": "+what, func(r fleetResult) string {
				if of(r).took == 0 {
					return ""
				}
				return humanize.Comma(int64(count(of(r))))
			})
		}
		counted("connections", func(p phase) int { return p.connections })
		counted("elections", func(p phase) int { return p.elections })
		counted("expired leases", func(p phase) int { return p.expired })
	}
	add("clients", func(r fleetResult) string { return r.name })
	addPhase("cold start", func(r fleetResult) phase { return r.coldStart })
	measured("at rest: requests", "/s", func(r fleetResult) float64 { return r.requests })
	measured("at rest: of these, heartbeats", "/s", func(r fleetResult) float64 { return r.heartbeats })
	measured("at rest: CPU of all nodes", cores.unit, func(r fleetResult) float64 { return 100 * r.cores })
	measured("at rest: CPU of the leader", cores.unit, func(r fleetResult) float64 { return 100 * r.leaderCores })
	measured("at rest: memory", memory.unit, func(r fleetResult) float64 { return r.memory })
	countedIfDrained("at rest: elections", func(r fleetResult) int { return r.restElections })
	measured("drain: time", " s", func(r fleetResult) float64 { return r.drain.Seconds() })
	measured("drain: confirmations", "", func(r fleetResult) float64 { return float64(r.confirmed) })
	countedIfDrained("drain: elections", func(r fleetResult) int { return r.drainElections })
	addPhase("outage", func(r fleetResult) phase { return r.outage })
	addPhase("flood", func(r fleetResult) phase { return r.flood })
	measured("flood: responses to it", "/s", func(r fleetResult) float64 { return r.floodRate })
	return table(lines)
}
