// Package cluster runs a process as a member of a Muster cluster. It assembles, starts and shuts
// down four components:
//
//	peer        connects the nodes and tracks their status
//	gossip      discovers nodes and their addresses
//	consensus   replicates a log of commands with Raft
//	membership  decides which nodes are members
//
// These components are unaware of services and instances.
//
// To start a member, first call [New], which opens the data files and the peer port. Then register
// your handlers for peer RPCs and call [Member.Start].
//
// This package is part of the Muster server. It is not a stable API.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/store/raftlog"
)

// Config is the configuration of a [Member]. The caller validates it, because only the caller can
// name the flag to correct.
type Config struct {
	// Self describes this node to the others. The member sets RaftID, ClusterID, HTTPS and
	// GossipAddr. The default of PeerAddr is the address that the node listens on.
	Self peer.Info

	// DataDir holds the identity, the log, the vote and the snapshots.
	// Only one process can use it at a time.
	DataDir string

	// PeerAddr is the host:port to listen on. Port 0 takes a free port.
	PeerAddr string

	// TLS has the certificates for connections between nodes, and the keys for gossip.
	// Nil means no encryption.
	TLS *auth.NodeDir

	Network peer.Network
	Log     *slog.Logger

	Gossip     gossip.Config
	Raft       consensus.Config
	Membership membership.Config

	// StateHash returns the hash of the newest state and its index, for the status.
	// If the function is nil, the status has no hash.
	StateHash func() (hash string, index uint64)

	// Storage replaces the files of Raft in DataDir, in simulations.
	// The identity is stored in DataDir in any case.
	Storage consensus.Storage
}

// Member is this process as a member of a cluster. Its methods can be called concurrently.
type Member struct {
	*peer.Table
	*consensus.Node
	*membership.Manager
	Gossip *gossip.Gossip

	config   Config
	started  time.Time
	stopping atomic.Bool
	cancel   context.CancelFunc // ends the goroutines of Start
	running  sync.WaitGroup
	failed   chan error
}

// New opens the files and the peer port of a member. It sends nothing.
// The context is only for New itself.
func New(ctx context.Context, c Config) (*Member, error) {
	m := &Member{
		config:  c,
		started: time.Now().UTC(),
		cancel:  func() {},
		failed:  make(chan error, 1),
	}
	identity, err := membership.OpenIdentity(c.DataDir, c.Raft.Stalls, m.fail, c.Log)
	if err != nil {
		return nil, err
	}
	if c.Storage == nil {
		m.config.Storage, err = raftlog.Open(raftlog.Config{
			DataDir:    c.DataDir,
			RaftID:     identity.RaftID(),
			New:        identity.IsNew(),
			OnFailure:  m.fail,
			Stalls:     c.Raft.Stalls,
			Disk:       c.Raft.Disk,
			Logger:     c.Log,
			RaftLogger: consensus.RaftLogger(c.Log),
		})
		if err != nil {
			return nil, err
		}
	}

	err = identity.Save()
	if err == nil {
		err = m.assemble(ctx, m.config, identity)
	}
	if err != nil {
		return nil, errors.Join(err, m.config.Storage.Close())
	}
	return m, nil
}

// assemble opens the peer port, and creates the parts.
func (m *Member) assemble(ctx context.Context, c Config, identity *membership.Identity) error {
	peerConfig := peer.Config{
		Network:       c.Network,
		TLS:           c.TLS,
		Listen:        c.PeerAddr,
		Advertise:     c.Self.PeerAddr,
		CallBytes:     c.Raft.MemoryLimit.PeerCalls() / 2, // The batchers of consensus have the other half.
		RaftID:        identity.RaftID(),
		ClusterID:     identity.ClusterID,
		RecordCluster: identity.RecordPeerCluster,
		Log:           c.Log,
	}
	// A method value would not work here, because m.Gossip is set further down.
	findInGossip := func(raftID string) (peer.Info, bool) { return m.Gossip.Node(raftID) }
	directory, err := peer.OpenDirectory(ctx, peerConfig, c.Self.Member(), findInGossip)
	if err != nil {
		return err
	}

	c.Self.RaftID = identity.RaftID()
	c.Self.ClusterID = identity.JoinedCluster()
	c.Self.PeerAddr = directory.Self().PeerAddr
	c.Self.HTTPS = c.TLS != nil
	if rejoin := c.Membership.Rejoin; rejoin.ClusterID != "" && identity.ClusterID() == "" {
		c.Self.BootstrapExpect = 0
		c.Gossip.Join = slices.Concat(c.Gossip.Join, rejoin.Gossip)
	}

	m.Gossip, err = gossip.New(c.Gossip, c.Self, c.TLS, c.Log)
	if err != nil {
		directory.Port.Close()
		return err
	}
	m.Table = peer.NewTable(directory, statusTimeout*time.Duration(c.Raft.Multiplier), m.status)
	m.Node = consensus.New(c.Raft, c.Storage, m.Table, c.Log)
	m.Manager = membership.New(c.Membership, identity, m.Node, m.Gossip, m.Table)
	return nil
}

// Start starts gossip and Raft, and looks for a cluster if the node has none. It does not wait for
// a leader. After an error, call [Member.Close].
func (m *Member) Start() error {
	var ctx context.Context
	ctx, m.cancel = context.WithCancel(context.Background())
	if err := m.Gossip.Start(ctx, m.Manager, m.fail); err != nil {
		return err
	}
	if err := m.Node.Start(m.Manager); err != nil {
		return err
	}

	m.running.Go(func() {
		if err := m.Port.Serve(); err != nil && !errors.Is(err, net.ErrClosed) {
			m.fail(fmt.Errorf("serve peer port: %w", err))
		}
	})
	m.running.Go(func() { m.Table.Run(ctx) })
	m.running.Go(func() { m.Gossip.Run(ctx) })
	m.running.Go(func() { m.Node.Run(ctx, m.failStalled) })
	m.running.Go(func() { m.Manager.Run(ctx) })
	m.running.Go(func() { m.logBlockedUDP(ctx) })
	return nil
}

// StartedAt returns when the member was created.
func (m *Member) StartedAt() time.Time { return m.started }

// Refusals returns the counters of what this node has refused or closed, by the name of the limit.
func (m *Member) Refusals() map[string]func() uint64 {
	refusals := m.Node.Refusals()
	refusals["members"] = m.RefusedJoins.Load
	refusals["gossip_members"] = m.Gossip.Refusals.Load
	refusals["gossip_connections"] = m.Gossip.Connections.Refusals.Load
	refusals["peer_connections"] = m.Port.Connections.Refusals.Load
	refusals["peer_call_memory"] = m.Port.CallMemory.Refusals.Load
	refusals["peer_call_time"] = m.Port.SlowCalls.Load
	return refusals
}

// Failed returns a channel with the error after which the process must exit.
func (m *Member) Failed() <-chan error { return m.failed }

func (m *Member) fail(err error) {
	select {
	case m.failed <- err:
	default: // The first error is enough.
	}
}

func (m *Member) failStalled(err error) {
	m.ClosePorts()
	m.fail(err)
}

// ClosePorts closes the peer port and the gossip port without waiting for the disk. A thread that
// waits in the kernel can keep a process from exiting. Once the ports are closed, the other nodes
// treat this node as stopped.
func (m *Member) ClosePorts() {
	m.Port.Close()
	_ = m.Gossip.Stop() // The process exits anyway.
}

// AnnounceStop tells the other nodes that this one is about to stop, so that they no longer count
// on it.
func (m *Member) AnnounceStop(ctx context.Context) {
	m.stopping.Store(true)
	m.Announce(ctx)
}

// Close stops the member and closes its files. The node stays in the cluster. Call AnnounceStop and
// StepDown first. The context limits how long Close waits for other nodes. Close can be called
// before Start, or after Start has failed.
func (m *Member) Close(ctx context.Context) error {
	m.cancel()
	err := errors.Join(m.Gossip.Stop(), m.Stop(ctx))
	m.running.Wait()
	return errors.Join(err, m.config.Storage.Close())
}
