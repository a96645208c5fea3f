package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

const (
	// batchDelay is how long a heartbeat waits for more heartbeats to join its batch. So the leader
	// gets at most 40 requests per second from a node, unless the batches are full.
	batchDelay = 25 * time.Millisecond

	// batchSize is the number of heartbeats that are sent without waiting for more. A batch can
	// have almost twice as many, which is 3.5 MiB with the longest names. A request between nodes
	// may have 4 MiB.
	batchSize = 4096

	// Towards batchSize, a heartbeat counts once more for each checkBytesPerHeartbeat bytes in the
	// name of its check. The escapes of JSON can make a name six times as long.
	checkBytesPerHeartbeat = 64

	// maxRequests limits the concurrent requests to the leader.
	// While the leader does not respond, further heartbeats wait on this node.
	maxRequests = 8

	// forwardTimeout limits how long a heartbeat may take. It is shorter than the timeout of
	// clients: they close the connection when they give up, and thousands of new connections in a
	// burst can cost the nodes their leader again.
	forwardTimeout = 2 * time.Second

	// requestTimeout limits a request to the leader. It is a bit shorter than forwardTimeout, so
	// that the client gets the error of the request, which explains why there is no leader.
	requestTimeout = forwardTimeout - 4*batchDelay

	// An undecided heartbeat is sent again after minRetryDelay.
	// The delay doubles each time, up to maxRetryDelay.
	minRetryDelay = 25 * time.Millisecond
	maxRetryDelay = 200 * time.Millisecond
)

var (
	errStopping = fmt.Errorf("%w: cannot forward heartbeats because this node is shutting down", fault.ErrNoLeader)
	errTimeout  = fmt.Errorf("%w: heartbeats were not acknowledged within %s", fault.ErrNoLeader, forwardTimeout)
)

// Cluster has the methods of [node.Log] and [node.Peers] that this package needs.
// They are documented there.
type Cluster interface {
	RaftID() string
	Voters() []string
	ReadyTerm() uint64
	Elected() <-chan struct{}
	Term() uint64
	MajorityCanCall(ctx context.Context) bool
	HasResigned(term uint64) bool

	// ReadIndex must let a quorum confirm the leader, in a round that starts after the call.
	ReadIndex(ctx context.Context) (uint64, error)

	CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error)
	rpc.Caller
}

// Forwarder forwards the heartbeats of a node's clients to the leader, in batches.
// Its methods are safe for concurrent use.
type Forwarder struct {
	cluster Cluster
	node    string

	submitted chan *submission
	stopped   chan struct{}

	received, requests atomic.Uint64
}

// submission is a group of heartbeats that are sent to the leader together.
type submission struct {
	heartbeats []*sentHeartbeat
	err        error
	done       chan struct{} // closed when the results or err are set
}

// NewForwarder returns the forwarder of a node.
// The node's name appears in the causes of revived leases.
func NewForwarder(cluster Cluster, node string) *Forwarder {
	return &Forwarder{
		cluster:   cluster,
		node:      node,
		submitted: make(chan *submission),
		stopped:   make(chan struct{}),
	}
}

// Received returns the number of heartbeats that clients have sent to this node.
func (f *Forwarder) Received() uint64 { return f.received.Load() }

// Requests returns the number of requests with heartbeats that this node has sent to the leader.
func (f *Forwarder) Requests() uint64 { return f.requests.Load() }

// Send sends heartbeats to the leader and returns its response to all of them. The error is
// [fault.ErrNoLeader] if that takes longer than 2 s. After an error some leases may have been
// renewed. It is safe to send a heartbeat again. The caller limits how many heartbeats wait.
func (f *Forwarder) Send(ctx context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	all := make([]sentHeartbeat, len(heartbeats))
	for n, h := range heartbeats {
		all[n].Heartbeat = h
		all[n].Service = registry.FoldName(h.Service)
	}
	if err := f.send(ctx, all); err != nil {
		return api.HeartbeatResponse{}, err
	}
	return heartbeatResponse(heartbeats, all), nil
}

// SendReport is like [Forwarder.Send] for a report about a TTL check. It returns true if the check
// already has this status and output, and its TTL was restarted. Otherwise the caller must write
// the report to the log.
func (f *Forwarder) SendReport(ctx context.Context, r operation.ReportHealth) (unchanged bool, err error) {
	digest := codec.ReportDigest(r.Report.Status, r.Report.Output)
	heartbeat := api.Heartbeat{Service: r.Service, ID: r.ID, RegistrationID: r.RegistrationID, Digest: digest}
	all := []sentHeartbeat{{Heartbeat: heartbeat, Check: r.Check}}
	err = f.send(ctx, all)
	return err == nil && all[0].result == renewed, err
}

// send sends heartbeats until the leader has decided each, and sets their results.
// Do not read the results after an error.
func (f *Forwarder) send(ctx context.Context, all []sentHeartbeat) error {
	f.received.Add(uint64(len(all)))
	ctx, cancel := context.WithTimeoutCause(ctx, forwardTimeout, errTimeout)
	defer cancel()

	open := make([]*sentHeartbeat, len(all))
	for n := range all {
		open[n] = &all[n]
	}
	delays := backoff.New(minRetryDelay, maxRetryDelay).WithJitter(0)
	for {
		for some := range slices.Chunk(open, batchSize) {
			if err := f.submit(ctx, some); err != nil {
				return err
			}
		}
		open = slices.DeleteFunc(open, func(h *sentHeartbeat) bool { return h.result != undecided })
		if len(open) == 0 {
			return nil
		}
		if !delays.Wait(ctx) {
			return context.Cause(ctx)
		}
	}
}

// submit sends heartbeats to the leader in the next batch, and waits for the response.
func (f *Forwarder) submit(ctx context.Context, heartbeats []*sentHeartbeat) error {
	s := &submission{heartbeats: heartbeats, done: make(chan struct{})}
	select {
	case f.submitted <- s:
	case <-f.stopped:
		return errStopping
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Run sends batches to the leader until ctx ends. Then all heartbeats fail.
func (f *Forwarder) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	defer close(f.stopped)

	slots := make(chan struct{}, maxRequests) // one element for each running request
	for {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		batch := f.nextBatch(ctx)
		if len(batch) == 0 {
			return
		}
		running.Go(func() {
			err := f.request(ctx, batch)
			for _, s := range batch {
				s.err = err
				close(s.done)
			}
			<-slots
		})
	}
}

// nextBatch waits for heartbeats and collects them.
// It returns nil if ctx ends before there are any.
func (f *Forwarder) nextBatch(ctx context.Context) (batch []*submission) {
	var delay <-chan time.Time
	for size := 0; size < batchSize; {
		select {
		case s := <-f.submitted:
			if batch == nil {
				delay = time.After(batchDelay)
			}
			batch = append(batch, s)
			size += len(s.heartbeats) + len(s.heartbeats[0].Check)/checkBytesPerHeartbeat
		case <-delay:
			return batch
		case <-ctx.Done():
			return batch
		}
	}
	return batch
}

// request sends a batch to the leader and sets the results.
func (f *Forwarder) request(ctx context.Context, batch []*submission) error {
	f.requests.Add(1)
	var all []*sentHeartbeat
	r := renewRequest{Via: f.cluster.RaftID(), Node: f.node}
	for _, s := range batch {
		for _, h := range s.heartbeats {
			all = append(all, h)
			r.Heartbeats = append(r.Heartbeats, *h)
		}
	}

	callCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	results, err := callRenew.Send(callCtx, f.cluster.CallLeaderIdempotent, r)
	switch {
	case ctx.Err() != nil:
		return errStopping
	case err != nil:
		return fmt.Errorf("%w: failed to renew leases: %s", fault.ErrNoLeader, err.Error())
	case len(results) != len(all) || slices.Max(results) > conflict:
		return errors.New("response from leader does not match the forwarded heartbeats")
	}
	for n, h := range all {
		h.result = results[n]
	}
	return nil
}

// heartbeatResponse returns the results for the client.
// It spells the names as the client did, so that the client recognizes its instances.
func heartbeatResponse(heartbeats []api.Heartbeat, sent []sentHeartbeat) api.HeartbeatResponse {
	r := api.HeartbeatResponse{Missing: []api.InstanceName{}, Mismatched: []api.InstanceName{}}
	for n, h := range heartbeats {
		name := api.InstanceName{Service: h.Service, ID: h.ID}
		switch sent[n].result {
		case missing:
			r.Missing = append(r.Missing, name)
		case conflict:
			r.Superseded = append(r.Superseded, name)
		case differs:
			r.Mismatched = append(r.Mismatched, name)
			r.Renewed++
		default:
			r.Renewed++
		}
	}
	return r
}
