package workaround

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Config is the configuration of a [Transport]. All fields are required.
type Config struct {
	Stream raft.StreamLayer
	Logger hclog.Logger

	// Spool reads a snapshot of size bytes, and keeps a copy until the copy is closed.
	// It is called concurrently.
	Spool func(snapshot io.Reader, size int64) (io.ReadCloser, error)

	// CheckRequest gets each request before Raft does, such as a [raft.AppendEntriesRequest]. If it
	// returns an error, the request is refused. It is called concurrently.
	CheckRequest func(request any) error

	// MayCampaign reports whether this node may ask for pre-votes now. It is called concurrently,
	// also before [Transport.Start].
	MayCampaign func() bool
}

// maxPool is how many idle connections to each node the transport keeps.
const maxPool = 3

// Transport is a [raft.NetworkTransport] that corrects what Raft sends and receives. It does not
// change the protocol of hashicorp/raft on the network. Its methods can be called concurrently.
type Transport struct {
	*raft.NetworkTransport
	notices *raft.NetworkTransport // see [Transport.SendCommitNotice]

	config  Config
	raft    *raft.Raft    // set by Start
	started chan struct{} // closed by Start

	schedule     *heartbeatSchedule
	candidacy    candidacy
	resignedTerm atomic.Uint64 // see [Transport.Resign]

	heartbeats chan raft.RPC // heartbeats to which this node has already responded
	snapshots  chan raft.RPC // snapshots whose content has arrived completely
	toRaft     chan raft.RPC

	ctx     context.Context // ends when the transport is closed
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// NewTransport returns a transport for [raft.NewRaft]. Call [Transport.Start] afterwards.
func NewTransport(c Config) *Transport {
	t := &Transport{
		config:     c,
		notices:    newSendingTransport(c),
		started:    make(chan struct{}),
		schedule:   newHeartbeatSchedule(),
		heartbeats: make(chan raft.RPC, 1),
		snapshots:  make(chan raft.RPC),
		toRaft:     make(chan raft.RPC),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  deadlineLayer{c.Stream},
		MaxPool: maxPool,
		Logger:  c.Logger,

		// This turns pipelining off. In raft v1.8.0, a pipeline can get stuck if a follower rejects
		// an entry: the follower gets no more entries from this leader, and a shutdown waits
		// forever. Commands are batched, so pipelining gains little.
		MaxRPCsInFlight: 1,
	})
	return t
}

// Start begins to pass messages to the Raft that uses this transport. Call it once.
func (t *Transport) Start(r *raft.Raft) {
	t.raft = r
	close(t.started)
	t.NetworkTransport.SetHeartbeatHandler(t.handleHeartbeat)
	t.running.Go(t.receive)
	t.running.Go(t.skipPauses)
}

// Close implements [raft.WithClose]. It can be called more than once.
func (t *Transport) Close() error {
	t.cancel()
	return errors.Join(t.NetworkTransport.Close(), t.notices.Close())
}

// Wait waits for the goroutines of a closed transport.
// Close the connections of [Config.Stream] first.
func (t *Transport) Wait() { t.running.Wait() }

// Consumer implements [raft.Transport].
func (t *Transport) Consumer() <-chan raft.RPC { return t.toRaft }

// receive passes all requests to Raft's main loop, until the transport is closed.
// No other goroutine does that.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			t.handleRequest(rpc)
		case rpc := <-t.heartbeats:
			t.send(t.toRaft, rpc)
		case rpc := <-t.snapshots:
			t.installSnapshot(rpc)
		case <-t.ctx.Done():
			return
		}
	}
}

func (t *Transport) handleRequest(rpc raft.RPC) {
	if request, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
		t.running.Go(func() { t.receiveSnapshot(rpc, request) })
		return
	}
	if !t.admit(rpc) {
		return
	}
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		limitCommitIndex(request)
		skipCommitted(request, t.raft.AppliedIndex())
	case *raft.RequestPreVoteRequest:
		t.acceptNewVoter(&request.RPCHeader, request.LastLogTerm, request.LastLogIndex)
	case *raft.RequestVoteRequest:
		t.acceptNewVoter(&request.RPCHeader, request.LastLogTerm, request.LastLogIndex)
	}
	t.send(t.toRaft, rpc)
}

// admit reports whether [Config.CheckRequest] accepts a request. If not, it responds with the
// error.
func (t *Transport) admit(rpc raft.RPC) bool {
	err := t.config.CheckRequest(rpc.Command)
	if err != nil {
		rpc.Respond(nil, err)
	}
	return err == nil
}

// send puts a request into a channel, unless the transport is closed first.
func (t *Transport) send(to chan<- raft.RPC, rpc raft.RPC) {
	select {
	case to <- rpc:
	case <-t.ctx.Done():
	}
}

// call puts a request into a channel, and waits for the response.
func (t *Transport) call(to chan<- raft.RPC, request any, content io.Reader) raft.RPCResponse {
	responses := make(chan raft.RPCResponse, 1)
	t.send(to, raft.RPC{Command: request, Reader: content, RespChan: responses})
	select {
	case response := <-responses:
		return response
	case <-t.ctx.Done():
		return raft.RPCResponse{Error: raft.ErrTransportShutdown}
	}
}

// servers returns the servers of the latest configuration, committed or not.
func (t *Transport) servers() []raft.Server {
	return t.raft.GetConfiguration().Configuration().Servers // neither blocks nor fails
}

// leads reports whether this node is the leader in a term, and has not resigned.
// Raft may call the transport before Start, so leads waits for Start.
func (t *Transport) leads(term uint64) bool {
	select {
	case <-t.started:
		isLeader := t.raft.State() == raft.Leader && t.raft.CurrentTerm() == term
		return isLeader && !t.HasResigned(term)
	case <-t.ctx.Done():
		return false
	}
}

// hasServer reports whether the latest configuration has a server with this address.
func (t *Transport) hasServer(id raft.ServerID, address raft.ServerAddress) bool {
	return slices.ContainsFunc(t.servers(), func(s raft.Server) bool { return s.ID == id && s.Address == address })
}

// LastTerm returns the term of the entry at [raft.Raft.LastIndex]. After a snapshot from the
// leader, the log may not have that entry. Raft has no method for it.
func LastTerm(r *raft.Raft) uint64 {
	stats := r.Stats()
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(stats[name], 10, 64)
		return n
	}
	if number("last_log_index") >= number("last_snapshot_index") {
		return number("last_log_term")
	}
	return number("last_snapshot_term")
}
