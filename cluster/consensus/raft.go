// Package consensus uses hashicorp/raft to replicate a log of opaque commands. It elects a leader,
// forwards commands and other RPCs to the leader, and verifies that reads are up to date. The
// membership package decides which nodes participate, and the workaround package compensates for
// bugs in the Raft library.
//
// This package is part of the Muster server. It is not a stable API.
package consensus

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/diskspace"
)

// Node is Raft on this node. Its methods can be called concurrently.
// Most of them need [Node.Start].
type Node struct {
	*leadership

	id        string
	config    Config
	peers     *peer.Table
	storage   Storage
	transport *workaround.Transport
	log       *slog.Logger

	// Set by Start.
	raft       *raft.Raft
	membership Membership
	started    time.Time

	entries     *batcher // makes log entries on the leader
	forwards    *batcher // makes calls to the leader on a follower
	forwarding  sync.WaitGroup
	notifier    *commitNotifier
	reads       reads
	transfers   transfers
	stepDown    *stepDownMonitor
	resignation *resignationMonitor
	commits     commitProgress
	callBacks   *coalescer[bool] // for [Node.MajorityCanCall]
	stallGuard  *workaround.StallGuard

	logGrown    chan struct{}         // has a value if entries were applied; see [Node.limitLog]
	logRefusals atomic.Uint64         // see [Node.checkLogSpace]
	reserve     diskspace.Budget      // see [Node.checkLeaderAccepts]
	slowDisk    atomic.Bool           // see [Node.probeDisk]
	diverged    atomic.Pointer[error] // see [Node.Diverged]

	stopping atomic.Bool
	stopped  chan struct{}
	stopErr  error

	// candidateTerm is the term of the last fast election that this node has started. Raft reports
	// that term only after it is on disk.
	candidateTerm atomic.Uint64
}

// Membership tells a [Node] whether it is a member of a cluster, and if not, why.
// Its methods are called concurrently.
type Membership interface {
	// JoinedCluster returns the id of the cluster, or "" if this node is no member yet.
	JoinedCluster() string

	// WaitsFor returns why this node knows no members yet, and what can be done about it.
	WaitsFor() string

	// Removed returns an error if this node was removed from its cluster.
	Removed() error
}

// New returns a node, and sets the handlers for its calls.
// The caller closes the storage after [Node.Stop].
func New(c Config, storage Storage, peers *peer.Table, log *slog.Logger) *Node {
	c = c.withDefaults()
	n := &Node{
		leadership: newLeadership(),
		id:         peers.Self().RaftID,
		config:     c,
		peers:      peers,
		storage:    storage,
		log:        log,
		logGrown:   make(chan struct{}, 1),
		stopped:    make(chan struct{}),
	}
	n.transport = workaround.NewTransport(workaround.Config{
		Stream:       peers.RaftLayer(),
		Spool:        storage.Spool,
		Logger:       RaftLogger(log),
		CheckRequest: n.checkRaftRequest,
		MayCampaign:  n.mayCampaign,
	})

	// Each of the two batchers gets a quarter of the memory for calls.
	// The peer port has the other half.
	queueBytes := c.MemoryLimit.PeerCalls() / 4
	n.entries = newEntryBatcher(c.Machine, n.id, n.SupportedCommands, queueBytes, n.appendEntry)
	n.entries.send = n.admitted(n.entries.send)
	// The leader's response to a batch has each instance that was changed. A batch is limited to
	// api.MaxOperations keys, so that its response is no larger than the response to a single write
	// can be.
	n.forwards = newBatcher(n.forward, api.MaxOperations, queueBytes, "for the leader")

	n.notifier = &commitNotifier{
		node:          n,
		due:           make(chan struct{}, 1),
		appendEntries: n.transport.SendCommitNotice,
	}
	n.stepDown = &stepDownMonitor{
		cluster:      n,
		checkCanLead: c.CheckCanLead,
		log:          log,
		refused:      make(chan struct{}, 1),
	}
	n.resignation = &resignationMonitor{node: n}
	n.callBacks = newCoalescer(n.requestCallBacks)
	n.stallGuard = workaround.NewStallGuard(n.id, peers, c.Stalls, storage.Sync)
	n.initReads()
	n.initTransfers()

	callPropose.Handle(peers, n.handlePropose)
	callRelay.Handle(peers, n.handleRelay)
	callLeaderGone.Handle(peers, n.handleLeaderGone)
	callCallBack.Handle(peers, n.handleCallBack)
	callConnectBack.Handle(peers, n.handleConnectBack)
	callTrial.Handle(peers, n.handleTrial)
	callTestDisk.Handle(peers, n.handleTestDisk)
	return n
}

// Start starts Raft, and makes its configuration known to the table of peers.
// Call it once, and then [Node.Run].
func (n *Node) Start(membership Membership) error {
	n.membership = membership
	n.started = time.Now()

	machine := notifyingMachine{StateMachine: n.config.Machine, node: n}
	if n.config.Tracer != nil {
		machine.StateMachine = timedMachine{machine.StateMachine}
	}
	skipSnapshot, err := recoverState(n.storage, n.config.Machine)
	if err != nil {
		return err
	}

	config := n.config.raftConfig(n.id, skipSnapshot, n.log)
	wrapped := workaround.NewMachine(machine, n.storage.Log(), n.storage.Snapshots())
	n.raft, err = n.storage.StartRaft(config, wrapped, n.transport)
	if err != nil {
		return err
	}

	n.transport.Start(n.raft)
	n.peers.Start(n.raft)
	n.observeLeader()
	return n.electOnlyVoter()
}

// Run does the background work until ctx ends. It calls fail with a [diskstall.ErrStalled] if the
// disk of this node hangs and the other nodes can continue.
func (n *Node) Run(ctx context.Context, fail func(error)) {
	defer n.forwarding.Wait()
	routes := &routeWatcher{Node: n}
	stop := concurrent.Start(ctx,
		n.watchLeadership,
		n.watchLeaderLiveness,
		routes.run,
		n.entries.run,
		n.forwards.run,
		n.becomeReady,
		n.notifier.run,
		n.keepFresh,
		n.stepDown.run,
		n.resignation.run,
		n.limitLog,
		n.probeDisk,
	)
	defer stop()

	if err := n.stallGuard.Run(ctx); err != nil {
		fail(err)
	}
	<-ctx.Done()
	n.reads.close()
	n.callBacks.close()
}

// Bootstrap starts a new cluster of these voters, unless this node has a log already.
func (n *Node) Bootstrap(voters []peer.Member) error {
	var configuration raft.Configuration
	for _, m := range voters {
		server := raft.Server{ID: raft.ServerID(m.RaftID), Address: m.RaftAddress()}
		configuration.Servers = append(configuration.Servers, server)
	}
	err := n.raft.BootstrapCluster(configuration).Error()
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}
	return n.electOnlyVoter()
}

// ChangeMember changes the configuration, and waits for the commit. For a member that exists,
// [raft.AddNonvoter] only changes the address. It returns the same errors as
// [Node.ProposeAsLeader].
func (n *Node) ChangeMember(ctx context.Context, change raft.ConfigurationChangeCommand, m peer.Member) error {
	var future raft.Future
	id := raft.ServerID(m.RaftID)
	switch change {
	case raft.AddVoter:
		future = n.raft.AddVoter(id, m.RaftAddress(), 0, enqueueTimeout)
	case raft.DemoteVoter:
		future = n.raft.DemoteVoter(id, 0, enqueueTimeout)
	case raft.RemoveServer:
		future = n.raft.RemoveServer(id, 0, enqueueTimeout)
	default:
		future = n.raft.AddNonvoter(id, m.RaftAddress(), 0, enqueueTimeout)
	}
	return appendError(n.await(ctx, future))
}

// Refusals returns the counters of the writes that this node has refused, by the name of the limit.
func (n *Node) Refusals() map[string]func() uint64 {
	return map[string]func() uint64{
		"log_bytes":     n.logRefusals.Load,
		"queued_writes": func() uint64 { return n.entries.refusals.Load() + n.forwards.refusals.Load() },
	}
}

// rpcHeader returns the header of a Raft message from this node.
func (n *Node) rpcHeader() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(n.id),
		Addr:            n.transport.EncodePeer(raft.ServerID(n.id), raft.ServerAddress(n.peers.Self().PeerAddr)),
	}
}

// refusalWait is how long [Node.await] still waits for a future after its context has ended or the
// node has stopped.
const refusalWait = 5 * time.Millisecond

// await returns the result of a Raft future, or the error of ctx. It also returns when the node
// stops, because raft v1.8.0 leaves some futures without a result after a shutdown. That happens if
// Raft has passed an entry to the goroutine of the state machine, and that goroutine ends before it
// applies the entry.
func (n *Node) await(ctx context.Context, future raft.Future) error {
	result := make(chan error, 1)
	go func() { result <- future.Error() }() // This goroutine may stay until the process exits.
	var gaveUp error
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		gaveUp = ctx.Err()
	case <-n.stopped:
		gaveUp = raft.ErrRaftShutdown
	}

	// Raft may have refused the entry already. Give the goroutine time to say so, or the outcome
	// would be unknown.
	select {
	case err := <-result:
		return err
	case <-time.After(refusalWait):
		return gaveUp
	}
}

// Stop stops Raft and closes the peer port. The context limits how long it waits for running calls
// of other nodes. If Stop is called again, it waits for the first Stop and returns the same result.
// Stop can be called without Start.
func (n *Node) Stop(ctx context.Context) error {
	if n.stopping.Swap(true) {
		<-n.stopped
		return n.stopErr
	}
	defer close(n.stopped)
	defer n.transport.Wait()

	n.stopErr = n.peers.Port.StopServing(ctx)
	var stopped raft.Future
	if n.raft != nil {
		stopped = n.raft.Shutdown()
	}
	n.stopErr = errors.Join(n.stopErr, n.transport.Close())

	// Close the port before the wait for Raft. Otherwise Raft would keep waiting for the responses
	// of other nodes.
	n.peers.Port.Close()
	if stopped != nil {
		n.stopErr = errors.Join(n.stopErr, stopped.Error())
	}
	return n.stopErr
}

// Scaled multiplies a timeout by [Config.Multiplier].
func (n *Node) Scaled(timeout time.Duration) time.Duration {
	return timeout * time.Duration(n.config.Multiplier)
}

// electOnlyVoter starts an election if this node is the only voter. Otherwise it would first wait
// up to a second for the heartbeats of a leader that can't exist.
func (n *Node) electOnlyVoter() error {
	if !slices.Equal(n.peers.Voters(), []string{n.id}) {
		return nil
	}

	// Raft checks the heartbeats immediately when its heartbeat timeout becomes shorter. The
	// timeout must not be shorter than the leader's lease, so raise it first, and then restore it.
	config := n.raft.ReloadableConfig()
	longer := config
	longer.HeartbeatTimeout += time.Millisecond
	longer.ElectionTimeout += time.Millisecond
	return errors.Join(n.raft.ReloadConfig(longer), n.raft.ReloadConfig(config))
}
