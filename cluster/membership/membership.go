// Package membership manages the cluster's membership. It persists this node's identity, bootstraps
// or joins a cluster, and recovers a cluster that has lost quorum. On the leader, it also adds,
// promotes, demotes, replaces and removes members.
//
// This package is part of the Muster server. It is not a stable API.
package membership

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// Config is the configuration of a [Manager].
type Config struct {
	// BootstrapDelay is how long a node listens for members of an existing cluster after its start,
	// before it takes part in forming a new one. The node may itself be a member of that cluster
	// that has lost its disk. The delay is multiplied by [consensus.Config.Multiplier]. Zero is
	// only for a process that knows all nodes.
	BootstrapDelay time.Duration

	// Rejoin is for a node that has lost its files.
	// Until the node is a member again, it may join only this cluster and never forms one.
	Rejoin Rejoin

	// DeadAfter is how long a voter may fail to respond to the leader before it loses its vote, as
	// long as three voters remain. The node gets the vote back when it returns. Default: 1 hour.
	DeadAfter time.Duration

	// AddressSettling is how long a member must have a new address before the leader stores it in
	// the configuration. Default: 5 s.
	AddressSettling time.Duration
}

// Rejoin names the cluster that a node belonged to before it lost its files.
// The zero value names none.
type Rejoin struct {
	ClusterID string
	Gossip    []string // addresses of its nodes
}

// Manager makes this node a member, and changes the members while this node is the leader.
// Its methods can be called concurrently.
type Manager struct {
	*Identity

	RefusedJoins atomic.Uint64 // counts the joins that were refused because of [peer.MaxMembers]

	config Config
	raft   *consensus.Node
	gossip *gossip.Gossip
	peers  *peer.Table

	// deciding is held while this node joins a cluster or forms one. It protects waitedWith.
	deciding   *semaphore.Weighted
	waitedWith []peer.Info           // the nodes with which this one was about to form a cluster
	notFound   atomic.Pointer[error] // why this node has found no cluster; nil before the first try

	changing      *semaphore.Weighted          // see lockMembers
	voteConfirmed atomic.Bool                  // the leader has confirmed the vote since this node last lacked one
	removed       atomic.Pointer[removedError] // nil while this node takes part in its cluster
}

// New returns a manager, and sets the handlers for its calls.
func New(c Config, identity *Identity, raft *consensus.Node, gossip *gossip.Gossip, peers *peer.Table) *Manager {
	c.BootstrapDelay = raft.Scaled(c.BootstrapDelay)
	c.DeadAfter = cmp.Or(c.DeadAfter, time.Hour)
	c.AddressSettling = cmp.Or(c.AddressSettling, 5*time.Second)

	m := &Manager{
		Identity: identity,
		config:   c,
		raft:     raft,
		gossip:   gossip,
		peers:    peers,
		deciding: semaphore.NewWeighted(1),
		changing: semaphore.NewWeighted(1),
	}
	identity.storeSeen(c.Rejoin.ClusterID)

	callCanVote.Handle(peers.ForeignCalls(), m.handleCanVote)
	callVote.Handle(peers.ForeignCalls(), m.handleVote)
	callInit.Handle(peers.ForeignCalls(), m.handleInit)
	callJoin.Handle(peers.ForeignCalls(), m.handleJoin)
	callRole.Handle(peers.ForeignCalls(), m.handleRole) // A removed node must be able to learn of its removal.
	callRemove.Handle(peers, m.handleRemove)
	return m
}

// Run does the background work until ctx ends. Raft must have started.
func (m *Manager) Run(ctx context.Context) {
	m.warnLoopback()
	defer concurrent.Start(ctx, m.findCluster, m.watchVote, m.watchRemoval, m.repairGossip)()
	m.manageMembers(ctx)
}

// lockMembers blocks other changes of the configuration until [Manager.unlockMembers]. Hold the
// lock from the decision for a change until its commit. Otherwise a promotion could add a member
// again that was just removed.
//
// Raft can make a change conditional on the index of the configuration, but GetConfiguration of
// v1.8.0 always returns the index 0, which disables the condition.
func (m *Manager) lockMembers(ctx context.Context) error {
	if m.changing.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: another membership change is in progress; try again", fault.ErrConflict)
	}
	return nil
}

func (m *Manager) unlockMembers() { m.changing.Release(1) }

// awaitStatuses waits until a request for the status of some member has a result, and then a moment
// longer for the results of the other members. It returns false if ctx ends.
func (m *Manager) awaitStatuses(ctx context.Context) bool {
	return concurrent.Receive(ctx, m.peers.Changed()) && concurrent.Sleep(ctx, peer.StatusInterval/10)
}
