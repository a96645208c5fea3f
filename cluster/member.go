package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
)

// Member is this process as a member of a cluster. Its methods can be called concurrently.
type Member struct {
	config   Config
	identity *identity
	port     *peerPort
	peers    *peers
	gossip   *gossip
	storage  Storage

	started    time.Time
	transport  *raft.NetworkTransport
	raft       *raft.Raft
	leadership *leadership
	notifier   *commitNotifier
	freshness  freshness
	contact    contacts                     // of this node as the leader
	removed    atomic.Pointer[removedError] // nil unless this node was removed
	health     atomic.Pointer[autopilot.State]
	handover   atomic.Pointer[handover] // the last transfer of the leadership to this node
	removals   removals                 // by this node as the leader

	batcher      *batcher
	resigner     *resigner
	gate         transferGate
	transferring chan struct{} // has a value during a transfer of the leadership

	changingServers chan struct{} // see lockServers

	rounds       *coalescer[confirmation] // for the reads on this node
	leaderRounds *coalescer[confirmation] // for all nodes that ask this leader

	joinTried    atomic.Bool // all join addresses were contacted once
	joinFailures atomic.Pointer[[]joinFailure]
	listenUntil  time.Time             // see Config.BootstrapDelay
	findMu       sync.Mutex            // held while this node looks for a cluster or forms one
	notFound     atomic.Pointer[error] // why this node has found no cluster; nil before the first try
	lastHeard    atomic.Pointer[heardNode]

	cancel      context.CancelFunc // of the goroutines
	wait        sync.WaitGroup     // for the goroutines
	raftStopped chan struct{}
	failed      chan error
}

// New opens the files and the peer port of a member. It sends nothing. The context is only for New itself.
func New(ctx context.Context, c Config) (_ *Member, err error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	m := &Member{
		config: c.withDefaults(), transferring: make(chan struct{}, 1), changingServers: make(chan struct{}, 1),
		cancel: func() {}, raftStopped: make(chan struct{}), failed: make(chan error, 1),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, m.Close(ctx))
		}
	}()
	if m.identity, err = openIdentity(c.DataDir, m.fail); err != nil {
		return nil, err
	}
	if c.Rejoin.ClusterID != "" && m.identity.clusterID() == "" {
		m.config.BootstrapExpect = 0
		m.config.Join = append(slices.Clone(c.Join), c.Rejoin.Gossip...)
	}
	if m.storage, err = m.openStorage(); err != nil {
		return nil, err
	}
	if err = m.identity.save(); err != nil {
		return nil, err
	}
	m.identity.hear(c.Rejoin.ClusterID)
	if m.port, err = openPort(ctx, c.Network, c.PeerAddr, m.RaftID(), m.identity.clusterID, m.hear, c.Log); err != nil {
		return nil, err
	}
	if err = m.gossipMeta().fits(); err != nil {
		return nil, err
	}
	m.peers = newPeers(m.port.connections, m.RaftID(), m.identity.clusterID, c.Log)
	m.peers.hear = m.hear
	m.leadership = newLeadership()
	m.rounds = newCoalescer(m.confirm)
	m.leaderRounds = newCoalescer(m.confirmAsLeader)
	m.batcher = newBatcher(c.Machine, m.RaftID(), m.appendEntry, m.SupportedCommands)
	m.resigner = &resigner{cluster: m, unfit: m.config.Unfit, log: c.Log}
	m.setHandlers()
	return m, nil
}

func (m *Member) setHandlers() {
	m.Handle(callTerm, m.handleTerm)
	m.Handle(callReadIndex, m.handleReadIndex)
	m.Handle(callStatus, m.handleStatus)
	m.Handle(callCanVote, m.handleCanVote)
	m.Handle(callVote, m.handleVote)
	m.Handle(callInit, m.handleInit)
	m.Handle(callJoin, m.handleJoin)
	m.Handle(callIsMember, m.handleIsMember)
	m.Handle(callPropose, m.handlePropose)
	m.Handle(callFit, m.resigner.handleFit)
	m.Handle(callTransfer, m.handleTransfer)
	m.Handle(callRemove, m.handleRemove)
	m.Handle(callHandover, m.handleHandover)
	m.Handle(callHealth, m.handleHealth)
	m.Handle(callForward, m.handleForward)
}

// Start starts gossip and Raft, and looks for a cluster if the node has none. It does not wait for a leader; see
// [Member.Leader]. After an error, call [Member.Close].
func (m *Member) Start() error {
	m.started = time.Now()
	var err error
	m.listenUntil = time.Now().Add(m.config.BootstrapDelay)
	if m.gossip, err = openGossip(m.config, m.RaftID(), m.gossipMeta(), m.hear); err != nil {
		return err
	}
	if err := m.startRaft(); err != nil {
		return err
	}
	m.warnLoopback()
	var ctx context.Context
	ctx, m.cancel = context.WithCancel(context.Background())
	m.wait.Go(func() {
		if err := m.peers.serve(m.port.rpc); err != nil {
			m.fail(fmt.Errorf("serve the peer port: %w", err))
		}
	})
	for _, run := range []func(context.Context){
		m.watchLeadership, m.batcher.run, m.resigner.run, m.notifier.run, m.watchRoute, m.keepFresh, m.retryJoin, m.findCluster, m.watchRemoval,
	} {
		m.wait.Go(func() { run(ctx) })
	}
	return nil
}

func (m *Member) startRaft() error {
	m.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                raftStreamLayer{connQueue: m.port.raft, port: m.port},
		ServerAddressProvider: addressProvider{m},
		MaxPool:               3,

		// Without pipelining. In raft v1.8.0, a pipeline can get stuck if a follower rejects an entry: the follower gets no more
		// entries from this leader, and a shutdown waits forever. Commands are batched, so pipelining gains little.
		MaxRPCsInFlight: 1,

		Timeout: 10 * time.Second,
		Logger:  raftLogger(m.config.Log.With("part", "raft")),
	})
	skipSnapshot, err := m.storage.Recover(m.config.Machine.Applied())
	if err != nil {
		return err
	}
	config := m.config.raftConfig(m.RaftID(), skipSnapshot, m.leadership.changes)
	m.notifier = newCommitNotifier(m)
	machine := notifyingMachine{StateMachine: m.config.Machine, committed: m.notifier.committed}
	if m.raft, err = m.storage.StartRaft(config, machine, m.transport); err != nil {
		return err
	}
	m.leadership.observe(m.raft)
	return m.electOnlyVoter()
}

// gossipMeta returns the metadata of this node for gossip.
func (m *Member) gossipMeta() nodeMeta {
	c := m.config
	return nodeMeta{
		Name: c.Name, ClusterID: m.ClusterID(), BootstrapExpect: c.BootstrapExpect, NonVoter: c.NonVoter,
		HTTPAddr: c.AdvertiseHTTP, PeerAddr: m.PeerAddr(),
		Zone: c.Zone, DC: c.Datacenter, Version: c.Version, CommandVersion: c.CommandVersion, Extra: c.Meta,
	}
}

// self returns this node as a server.
func (m *Member) self() Server {
	return Server{RaftID: m.RaftID(), Name: m.config.Name, PeerAddr: m.PeerAddr(), CommandVersion: m.config.CommandVersion}
}

// RaftID returns the id of this data directory in Raft.
func (m *Member) RaftID() string { return m.identity.get().RaftID }

// FormedCluster reports whether this process took part in forming the cluster. Then no earlier process of this node had
// clients.
func (m *Member) FormedCluster() bool { return m.identity.formedCluster() }

// ClusterID returns the id of the cluster, or "" if the node is no member yet.
func (m *Member) ClusterID() string { return m.identity.get().ClusterID }

// PeerAddr returns the address at which other nodes reach the peer port.
func (m *Member) PeerAddr() string {
	if m.config.AdvertisePeer != "" {
		return m.config.AdvertisePeer
	}
	return m.port.listener.Addr().String()
}

// GossipAddr returns the address at which gossip reaches this node.
func (m *Member) GossipAddr() string { return m.gossip.address }

// Failed returns a channel with the error after which the process must end.
func (m *Member) Failed() <-chan error { return m.failed }

func (m *Member) fail(err error) {
	select {
	case m.failed <- err:
	default: // The first error is enough.
	}
}

// closeTimeout limits each step of [Member.Close] that waits for other nodes.
const closeTimeout = time.Second

// Close stops the member and closes its files. The node stays in the cluster. Call [Member.StepDown] first. The context
// limits how long Close waits for other nodes. Close can be called before Start, or after Start has failed.
func (m *Member) Close(ctx context.Context) error {
	var errs []error
	m.cancel()
	if m.rounds != nil {
		m.rounds.close()
		m.leaderRounds.close()
	}
	if m.gossip != nil {
		errs = append(errs, m.gossip.close(closeTimeout))
	}
	if m.peers != nil {
		errs = append(errs, m.peers.close(ctx))
	}
	errs = append(errs, m.closeRaft())
	m.wait.Wait()
	if m.storage != nil {
		errs = append(errs, m.storage.Close())
	}
	return errors.Join(errs...)
}

// closeRaft closes the peer port before it waits for Raft, because Raft waits for the answers of other nodes.
func (m *Member) closeRaft() error {
	var stopped raft.Future
	var errs []error
	if m.raft != nil {
		stopped = m.raft.Shutdown()
	}
	if m.transport != nil {
		errs = append(errs, m.transport.Close())
	}
	if m.port != nil {
		m.port.close()
	}
	if stopped != nil {
		errs = append(errs, stopped.Error())
		m.leadership.close()
	}
	close(m.raftStopped)
	return errors.Join(errs...)
}
