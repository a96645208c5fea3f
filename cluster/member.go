package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// Member is this process as a member of a cluster. It assembles, starts and closes the parts. No part knows the member.
// Its methods can be called concurrently.
type Member struct {
	// The exported methods of these parts are those of the member.
	*identity
	*gossip
	*leadership
	*directory
	*bootstrapper
	*removalWatcher
	*voteWatcher
	*transferrer
	*diagnosis
	*router
	*proposer
	*reader
	*eventRecorder
	*logLimiter

	port            *peer.Port
	stepDownMonitor *stepDownMonitor
	batcher         *batcher
	forwarder       *forwarder
	receiver        *forwardReceiver
	elector         *fastElector
	raft            *raftNode
	seenClusters    *seenClusters
	admission       *admission
	advertiser      *advertiser
	repairer        *gossipRepairer
	notifier        *commitNotifier
	joiner          *gossipJoiner
	clusterSearch   *clusterSearch
	contactTracker  *contactTracker
	appender        *appender
	routeWatcher    *routeWatcher
	confirmer       *confirmer
	membership      *membership
	voterManager    *voterManager
	stallGuard      *workaround.StallGuard

	config  Config
	started time.Time
	cancel  context.CancelFunc // of the goroutines
	wait    sync.WaitGroup     // for the goroutines
	failed  chan error

	stopAdvertiser func()
}

// New opens the files and the peer port of a member. It sends nothing. The context is only for New itself.
func New(ctx context.Context, c Config) (*Member, error) {
	m := &Member{config: c.withDefaults(), cancel: func() {}, stopAdvertiser: func() {}, failed: make(chan error, 1)}
	var err error
	if m.identity, err = openIdentity(c.DataDir, m.fail); err != nil {
		return nil, err
	}
	m.identity.stalls = m.config.Stalls
	if c.Rejoin.ClusterID != "" && m.identity.ClusterID() == "" {
		m.config.BootstrapExpect = 0
		m.config.Join = append(slices.Clone(c.Join), c.Rejoin.Gossip...)
	}
	storage, err := m.openStorage()
	if err != nil {
		return nil, err
	}
	if err := m.identity.save(); err != nil {
		return nil, errors.Join(err, storage.Close())
	}
	m.identity.recordCluster(c.Rejoin.ClusterID)
	m.seenClusters = &seenClusters{identity: m.identity, log: c.Log}
	m.raft = &raftNode{
		id: m.RaftID(), multiplier: c.RaftMultiplier, storage: storage, started: make(chan struct{}), stopped: make(chan struct{}),
	}
	m.admission = newAdmission(m.raft, c.Log)
	m.port, err = peer.Open(ctx, peer.Config{
		Network: c.Network, TLS: c.TLS, Listen: c.PeerAddr, Advertise: c.AdvertisePeer, RaftID: m.RaftID(), ClusterID: m.ClusterID,
		RecordCluster: m.seenClusters.recordPeerCluster, Admit: m.admission.admit, IsMember: m.admission.isMember, Log: c.Log,
		CallBytes: c.MemoryLimit.PeerCalls() / 2,
	})
	if err != nil {
		return nil, errors.Join(err, storage.Close())
	}
	m.admission.port = m.port
	m.assemble()
	m.setHandlers()
	if c.TLS != nil {
		err = m.UpdateGossipKeys()
	}
	if err := errors.Join(err, m.gossip.localMeta().fits()); err != nil {
		return nil, errors.Join(err, m.Close(ctx))
	}
	return m, nil
}

// assemble creates the parts. Each depends only on parts that are created before it.
func (m *Member) assemble() {
	c, transferLock := m.config, newTransferLock()
	self := Server{RaftID: m.RaftID(), Name: c.Name, PeerAddr: m.PeerAddr(), CommandVersion: c.CommandVersion}
	m.gossip = newGossip(c.Log.With("part", "gossip"), c.TLS, self.RaftID, m.gossipMeta(), m.seenClusters, m.admission)
	m.leadership = newLeadership(m.raft)
	m.directory = &directory{raft: m.raft, gossip: m.gossip, admission: m.admission, port: m.port, self: self}
	m.notifier = &commitNotifier{raft: m.raft, leadership: m.leadership, directory: m.directory, pending: make(chan raft.Log, 1)}
	m.elector = &fastElector{raft: m.raft, directory: m.directory, port: m.port, log: c.Log}
	m.stallGuard = &workaround.StallGuard{Disk: c.Stalls, Sync: m.raft.storage.Sync, Cluster: struct {
		*identity
		*directory
	}{m.identity, m.directory}}

	// Finding a cluster, and leaving it.
	m.advertiser = &advertiser{gossip: m.gossip, config: c, fail: m.fail, log: c.Log}
	m.joiner = &gossipJoiner{gossip: m.gossip, join: c.Join, transport: c.GossipTransport, log: c.Log}
	m.repairer = &gossipRepairer{gossip: m.gossip, leadership: m.leadership, directory: m.directory}
	m.bootstrapper = &bootstrapper{
		identity: m.identity, raft: m.raft, gossip: m.gossip, directory: m.directory, delay: c.BootstrapDelay,
		expect: c.BootstrapExpect, log: c.Log, deciding: semaphore.NewWeighted(1),
	}
	m.clusterSearch = &clusterSearch{
		identity: m.identity, raft: m.raft, gossip: m.gossip, seenClusters: m.seenClusters, directory: m.directory, joiner: m.joiner,
		bootstrapper: m.bootstrapper, rejoin: c.Rejoin, log: c.Log,
	}
	m.removalWatcher = &removalWatcher{
		identity: m.identity, raft: m.raft, gossip: m.gossip, leadership: m.leadership, directory: m.directory, log: c.Log,
	}

	// Writes on the leader.
	m.contactTracker = &contactTracker{raft: m.raft, gossip: m.gossip, directory: m.directory}
	m.transferrer = &transferrer{
		raft: m.raft, gossip: m.gossip, leadership: m.leadership, directory: m.directory, contactTracker: m.contactTracker,
		transferLock: transferLock, log: c.Log, transferring: semaphore.NewWeighted(1),
	}
	m.stepDownMonitor = &stepDownMonitor{checkCanLead: c.CheckCanLead, log: c.Log, cluster: struct {
		*identity
		*leadership
		*directory
		*transferrer
	}{m.identity, m.leadership, m.directory, m.transferrer}}
	m.appender = &appender{raft: m.raft, transferLock: transferLock, stepDownMonitor: m.stepDownMonitor, name: c.Name}
	queueBytes := c.MemoryLimit.PeerCalls() / 4 // for each of the two batchers; the peer port has the other half
	m.batcher = newEntryBatcher(c.Machine, self.RaftID, queueBytes, m.appender.appendEntry)
	sized, _ := m.raft.storage.(sizedLog)
	m.logLimiter = &logLimiter{raft: m.raft, log: sized, applied: c.Machine.Applied, disk: c.Disk}
	m.batcher.send = m.guard(m.batcher.send)

	// Requests to the leader.
	m.diagnosis = &diagnosis{
		raft: m.raft, leadership: m.leadership, directory: m.directory, clusterSearch: m.clusterSearch, removalWatcher: m.removalWatcher,
		appender: m.appender, batcher: m.batcher, stalls: c.Stalls,
	}
	m.routeWatcher = &routeWatcher{
		identity: m.identity, raft: m.raft, leadership: m.leadership, directory: m.directory, diagnosis: m.diagnosis, log: c.Log,
	}
	m.router = &router{raft: m.raft, leadership: m.leadership, directory: m.directory, diagnosis: m.diagnosis}
	m.voteWatcher = &voteWatcher{raft: m.raft, directory: m.directory, router: m.router, replica: c.NonVoter}
	m.forwarder = newForwarder(m.router, c.Machine, queueBytes)
	m.receiver = &forwardReceiver{
		raft: m.raft, batcher: m.batcher, codec: c.Machine, versions: m.contactTracker.supportedCommands, tracer: c.Tracer,
	}
	m.proposer = &proposer{
		raft: m.raft, router: m.router, batcher: m.batcher, forwarder: m.forwarder, versions: m.contactTracker.supportedCommands,
	}
	m.confirmer = &confirmer{raft: m.raft, leadership: m.leadership, directory: m.directory, machine: c.Machine}
	m.confirmer.rounds = newCoalescer(m.confirmer.confirmAsLeader)
	m.reader = &reader{
		raft: m.raft, removalWatcher: m.removalWatcher, diagnosis: m.diagnosis, router: m.router, interval: c.ReadIndexInterval,
		leadership: m.leadership, machine: c.Machine,
	}
	m.reader.rounds, m.reader.leaderRounds = newCoalescer(m.reader.confirm), newCoalescer(m.reader.askLeader)

	// The leader's work on the cluster.
	m.membership = &membership{
		identity: m.identity, raft: m.raft, gossip: m.gossip, directory: m.directory, contactTracker: m.contactTracker,
		transferrer: m.transferrer, confirmer: m.confirmer, addressSettling: c.addressSettling, log: c.Log,
		changing: semaphore.NewWeighted(1),
	}
	m.voterManager = &voterManager{
		raft: m.raft, contactTracker: m.contactTracker, membership: m.membership, deadAfter: c.DeadAfter, log: c.Log,
	}
	m.eventRecorder = &eventRecorder{
		raft: m.raft, gossip: m.gossip, leadership: m.leadership, directory: m.directory, contactTracker: m.contactTracker,
		transferrer: m.transferrer, proposer: m.proposer, membership: m.membership, voterManager: m.voterManager, process: c.Run,
		recoveredFrom: m.identity.get().RecoveredFrom, events: c.Events, log: c.Log,
	}
}

func (m *Member) setHandlers() {
	m.Handle(callTerm, m.confirmer.handleTerm)
	m.Handle(callReadIndex, m.confirmer.handleReadIndex)
	m.Handle(callLeaderIndex, m.reader.handleLeaderIndex)
	m.Handle(callStatus, m.handleStatus)
	m.Handle(callCanVote, peer.JSONHandler(m.bootstrapper.handleCanVote))
	m.Handle(callVote, peer.JSONHandler(m.bootstrapper.handleVote))
	m.Handle(callInit, peer.JSONHandler(m.bootstrapper.handleInit))
	m.Handle(callJoin, peer.JSONHandler(m.membership.handleJoin))
	m.Handle(callRole, m.membership.handleRole)
	m.Handle(callProcess, m.admission.handleProcess)
	m.Handle(callPropose, m.receiver.handlePropose)
	m.Handle(callProposeBatch, m.receiver.handleProposeBatch)
	m.Handle(callLeaderGone, peer.JSONHandler(m.elector.handleLeaderGone))
	m.Handle(callCanLead, m.stepDownMonitor.handleCanLead)
	m.Handle(callTransfer, m.transferrer.handleTransfer)
	m.Handle(callRemove, peer.JSONHandler(m.membership.handleRemove))
	m.Handle(callAnnounceTransfer, peer.JSONHandler(m.transferrer.handleTransferNotice))
	m.Handle(callHealth, m.voterManager.handleHealth)
	m.Handle(callRelay, m.router.handleRelay)
	m.Handle(workaround.CallSync, m.stallGuard.HandleSync)
	m.Handle(workaround.CallSyncMajority, peer.JSONHandler(m.stallGuard.HandleSyncMajority))
}

// Handle sets the handler for the calls with a name. It must be called before [Member.Start].
func (m *Member) Handle(name string, h peer.Handler) { m.port.Handle(name, h) }

// HandleStream is like [Member.Handle], for the calls of [Member.Stream].
func (m *Member) HandleStream(name string, h peer.StreamHandler) { m.port.HandleStream(name, h) }

// Start starts gossip and Raft, and looks for a cluster if the node has none. It does not wait for a leader; see
// [Member.Leader]. After an error, call [Member.Close].
func (m *Member) Start() error {
	m.started = time.Now()
	var ctx context.Context
	ctx, m.cancel = context.WithCancel(context.Background())
	if err := m.advertiser.start(ctx); err != nil {
		return err
	}
	machine := notifyingMachine{StateMachine: m.config.Machine, committed: m.notifier.committed}
	if m.config.Tracer != nil {
		machine.StateMachine = timedMachine{machine.StateMachine}
	}
	if err := m.raft.start(m.config, m.port, m.admission.locate, machine, m.leadership.changes); err != nil {
		return err
	}
	m.leadership.observe()
	if err := m.raft.electOnlyVoter(); err != nil {
		return err
	}
	m.clusterSearch.warnLoopback()
	m.stopAdvertiser = concurrent.Start(ctx, m.advertiser.run)
	m.wait.Go(func() {
		if err := m.port.Serve(); err != nil && !errors.Is(err, net.ErrClosed) {
			m.fail(fmt.Errorf("serve the peer port: %w", err))
		}
	})
	for _, run := range []func(context.Context){
		m.watchLeadership, m.elector.run, m.batcher.run, m.forwarder.run, m.stepDownMonitor.run, m.notifier.run, m.routeWatcher.run,
		m.reader.keepFresh, m.joiner.run, m.repairer.run, m.admission.checkClaims,
		m.clusterSearch.run, m.removalWatcher.run, m.voteWatcher.run, m.logLimiter.run, m.failIfStalled,
	} {
		m.wait.Go(func() { run(ctx) })
	}
	return nil
}

// gossipMeta returns the metadata of this node for gossip.
func (m *Member) gossipMeta() nodeMeta {
	c := m.config
	return nodeMeta{
		Name: c.Name, ClusterID: m.joinedCluster(), BootstrapExpect: c.BootstrapExpect, NonVoter: c.NonVoter,
		HTTPAddr: c.AdvertiseHTTP, HTTPS: c.TLS != nil, PeerAddr: m.PeerAddr(),
		Zone: c.Zone, DC: c.Datacenter, Version: c.Version, CommandVersion: c.CommandVersion, Extra: c.Meta,
	}
}

// PeerAddr returns the address at which other nodes reach the peer port.
func (m *Member) PeerAddr() string { return m.port.Self().Addr }

// Refusals returns the counters of what this node has refused or closed, by the name of the limit.
func (m *Member) Refusals() map[string]func() uint64 {
	return map[string]func() uint64{
		"members":            m.membership.refusals.Load,
		"gossip_members":     m.gossip.refusals.Load,
		"gossip_connections": m.gossip.connections.Refusals.Load,
		"peer_connections":   m.port.Connections.Refusals.Load,
		"peer_call_memory":   m.port.CallMemory.Refusals.Load,
		"peer_call_time":     m.port.SlowCalls.Load,
		"log_bytes":          m.logLimiter.refused.Load,
		"queued_writes":      func() uint64 { return m.batcher.refusals.Load() + m.forwarder.batcher.refusals.Load() },
	}
}

// Failed returns a channel with the error after which the process must exit.
func (m *Member) Failed() <-chan error { return m.failed }

func (m *Member) fail(err error) {
	select {
	case m.failed <- err:
	default: // The first error is enough.
	}
}

// failIfStalled makes the member fail if its disk hangs and the others can continue.
func (m *Member) failIfStalled(ctx context.Context) {
	if err := m.stallGuard.Run(ctx); err != nil {
		m.ClosePorts()
		m.fail(err)
	}
}

// ClosePorts closes the peer port and the gossip port without waiting for the disk. A thread that waits in the kernel can keep a
// process from exiting. With its ports closed, the other nodes treat it as stopped.
func (m *Member) ClosePorts() {
	m.port.Close()
	m.stopAdvertiser()
	_ = m.gossip.stop() // The process exits anyway.
}

// Close stops the member and closes its files. The node stays in the cluster. Call [Member.StepDown] first. The context
// limits how long Close waits for other nodes. Close can be called before Start, or after Start has failed.
func (m *Member) Close(ctx context.Context) error {
	m.cancel()
	m.stopAdvertiser() // It must not start gossip again.
	m.reader.rounds.close()
	m.reader.leaderRounds.close()
	m.confirmer.rounds.close()
	err := errors.Join(m.gossip.stop(), m.port.StopServing(ctx), m.raft.stop(m.port))
	m.wait.Wait()
	return errors.Join(err, m.raft.storage.Close())
}
