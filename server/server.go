package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/diskspace"
)

// Node is a running node. All methods are safe for concurrent use.
type Node struct {
	config Config
	run    cluster.Run // this process

	// The parts, in the order in which they start.
	dataDir      *datadir.Dir
	disk         *diskspace.Monitor
	syncProbe    syncProbe
	listener     net.Listener
	checkpoint   *checkpoint.File
	machine      *fsm.Machine
	member       *cluster.Member
	stateChecker *stateChecker
	prober       *probe.Prober
	checker      *check.Checker
	node         *node.Node
	evaluator    *check.Evaluator
	http         *http.Server

	storage group // goroutines that run until all others have stopped, to write the last state
	workers group // all others

	lastCorruption time.Time // when the state that this node has replaced was found to be corrupted

	failed    chan error
	closeOnce sync.Once
	closeErr  error
}

// Start starts a node and returns when it serves the API. Use [Node.Ready] to learn when the node knows a leader and has
// received what it has missed. The context limits only Start.
func Start(ctx context.Context, c Config) (*Node, error) {
	return start(ctx, c, stateCheckInterval)
}

func start(ctx context.Context, c Config, stateCheckInterval time.Duration) (*Node, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	n := &Node{config: c.withDefaults(), failed: make(chan error, 1)}
	if err := n.start(ctx, stateCheckInterval); err != nil {
		return nil, errors.Join(err, n.close(ctx))
	}
	return n, nil
}

// start starts all parts. [Node.close] stops them in the reverse order.
func (n *Node) start(ctx context.Context, stateCheckInterval time.Duration) (err error) {
	// The data directory and the port are locked before anything is changed.
	if n.dataDir, err = openDataDir(n.config); err != nil {
		return err
	}
	n.run = newRun(n.config.DataDir, n.config.Version)
	rejoin, err := n.replaceCorrupted()
	if err != nil {
		return err
	}
	if n.disk, err = diskspace.NewMonitor(n.config.DataDir, n.config.DiskReserve, n.config.Logger); err != nil {
		return err
	}
	n.storage.start(n.disk.Run)
	n.syncProbe = make(syncProbe)
	n.storage.start(func(ctx context.Context) { n.syncProbe.run(ctx, n.config.DataDir) })
	var listen net.ListenConfig
	listener, err := listen.Listen(ctx, "tcp", n.config.HTTPAddr)
	if err != nil {
		return fmt.Errorf("open the HTTP port: %w", err)
	}
	n.listener = newLimitedListener(listener, n.config.Logger)

	// The state.
	checkpoint, state, err := openCheckpoint(n.config)
	if err != nil {
		return err
	}
	n.checkpoint = checkpoint
	n.machine = fsm.NewMachine(state, func() string { return n.member.ClusterID() })
	n.machine.SetMaintenanceRetention(n.config.MaintenanceRetention)
	if n.member, err = cluster.New(ctx, n.clusterConfig(rejoin)); err != nil {
		return err
	}
	if err := n.checkClusterID(state.ClusterID); err != nil {
		return err
	}
	n.storage.start(func(ctx context.Context) {
		n.fail("write the checkpoint", n.machine.RunCheckpoints(ctx, n.checkpoint))
	})
	n.storage.start(n.watchFailures)

	// The parts that answer other nodes and follow the state. They must be ready before Raft starts.
	n.stateChecker = &stateChecker{cluster: n.member, machine: n.machine, log: n.config.Logger}
	n.member.Handle(callStateHash, n.stateChecker.answer)
	n.createChecker()
	log := RaftLog{n.member}
	n.node = node.New(node.Config{
		Name: n.config.ID, Version: n.config.Version, Machine: n.machine, Log: log, Peers: log, Admin: admin{n},
		Observer: n.checker, SaveUpload: n.saveUpload, AllowStaleStart: n.config.AllowStaleStart, Logger: n.config.Logger,
	})
	n.createEvaluator()
	if err := n.registerMetrics(); err != nil {
		return err
	}

	// Raft and everything that needs a cluster.
	if err := n.member.Start(); err != nil {
		return err
	}
	n.storage.start(n.recordRun)
	n.workers.start(n.node.Run)
	n.workers.start(n.checker.Run)
	n.workers.start(func(ctx context.Context) { n.fail("check the state", n.checkState(ctx, stateCheckInterval)) })

	// The API.
	n.http, err = http.New(http.Config{Node: n.node, Logger: n.config.Logger, Metrics: n.config.Metrics})
	if err != nil {
		return err
	}
	n.workers.start(func(context.Context) { n.fail("serve HTTP", n.http.Serve(n.listener)) })
	return nil
}

// Close hands leadership over, answers the requests that are running, leaves the cluster and writes the state. The context
// limits the waiting for others. Only the first call has an effect.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		n.member.RecordStop(ctx)
		n.member.StepDown(ctx)
		n.closeErr = n.close(ctx)
	})
	return n.closeErr
}

// close stops all parts in the reverse order of their start. A failed start leaves the later parts nil.
func (n *Node) close(ctx context.Context) error {
	var errs []error
	check := func(action string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", action, err))
		}
	}
	if n.http != nil {
		check("stop the HTTP server", n.http.Shutdown(ctx))
	}
	n.workers.stop()
	if n.prober != nil {
		n.prober.Close()
	}
	n.storage.stop() // Entries that are applied later are still in the Raft log.
	if n.member != nil {
		check("leave the cluster", n.member.Close(ctx))
	}
	if n.checkpoint != nil {
		check("close the checkpoint", n.checkpoint.Close())
	}
	if n.listener != nil {
		if err := n.listener.Close(); !errors.Is(err, net.ErrClosed) {
			check("close the HTTP port", err)
		}
	}
	if n.dataDir != nil {
		check("unlock the data directory", n.dataDir.Close())
	}
	return errors.Join(errs...)
}

// Node returns the node that answers callers.
func (n *Node) Node() *node.Node { return n.node }

// Ready returns nil if the node should receive requests; see [node.Node.Ready].
func (n *Node) Ready() error { return n.node.Ready() }

// HTTPAddr returns the address of the API for clients.
func (n *Node) HTTPAddr() string { return cmp.Or(n.config.AdvertiseHTTP, n.listener.Addr().String()) }

// PeerAddr returns the address for calls from other nodes.
func (n *Node) PeerAddr() string { return n.member.PeerAddr() }

// GossipAddr returns the address for gossip.
func (n *Node) GossipAddr() string { return n.member.GossipAddr() }

// Failed receives the error after which the node can't continue. Exit the process then, without calling [Node.Close]: the
// node may have a wrong state.
func (n *Node) Failed() <-chan error { return n.failed }

// fail makes the node fail if err is not nil. Only the first error counts.
func (n *Node) fail(action string, err error) {
	if err == nil {
		return
	}
	select {
	case n.failed <- fmt.Errorf("%s: %w", action, err):
	default:
	}
}

func (n *Node) watchFailures(ctx context.Context) {
	select {
	case err := <-n.machine.Failed():
		n.fail("apply the Raft log", err)
	case err := <-n.member.Failed():
		n.fail("take part in the cluster", err)
	case <-ctx.Done():
	}
}

func (n *Node) clusterConfig(rejoin cluster.Rejoin) cluster.Config {
	c := n.config
	return cluster.Config{
		DataDir:  c.DataDir,
		PeerAddr: c.PeerAddr, GossipAddr: c.GossipAddr,
		AdvertisePeer: c.AdvertisePeer, AdvertiseGossip: c.AdvertiseGossip, AdvertiseHTTP: n.HTTPAddr(),
		Name: c.ID, Zone: c.Zone, Datacenter: c.Datacenter, Version: c.Version, Meta: c.Meta,
		Join: c.Join, BootstrapExpect: c.BootstrapExpect, BootstrapDelay: c.BootstrapDelay, Rejoin: rejoin, NonVoter: c.NonVoter, DeadAfter: c.DeadAfter,
		RaftMultiplier: c.RaftMultiplier, SnapshotThreshold: c.SnapshotThreshold, TrailingLogs: c.TrailingLogs,
		Network: c.Network, Machine: n.machine, CommandVersion: fsm.CommandVersion, Unfit: n.unfit, Log: c.Logger,
		Events: n.machine, Run: n.run, Disk: n.disk.Latest, StateHash: n.stateHash,
	}
}

// unfit returns the reason why this node should not be the leader, or nil.
func (n *Node) unfit() error { return cmp.Or(n.machine.Healthy(), n.disk.Err()) }

// group is a set of goroutines that stop together.
type group struct {
	cancel  []context.CancelFunc
	running sync.WaitGroup
}

func (g *group) start(f func(ctx context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	g.cancel = append(g.cancel, cancel)
	g.running.Go(func() { f(ctx) })
}

func (g *group) stop() {
	for _, cancel := range g.cancel {
		cancel()
	}
	g.running.Wait()
}
