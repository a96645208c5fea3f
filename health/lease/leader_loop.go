package lease

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/catalog"
)

const (
	callRenew    rpc.Method[renewRequest, []result]      = "lease-renew"
	callPing     rpc.Method[rpc.None, rpc.None]          = "lease-ping"
	callCrowd    rpc.Method[rpc.None, rpc.None]          = "lease-crowd"
	callTransfer rpc.Method[transferRequest, []leaseAge] = "lease-transfer"
)

const (
	// maxOperations is the number of operations in one proposal.
	maxOperations = 512

	// maxDueBatches limits how many proposals the leader starts in a tick. If the log rejects them,
	// for example because the disk is full, their leases are due again immediately. Without a
	// limit, the leader might then retry them without a pause, and not notice the end of its term.
	maxDueBatches = 16

	// maxProposals limits the concurrent proposals. This many are enough to fill the entries of the
	// Raft log, but leave the leader time for its other work if all leases expire at once.
	maxProposals = 4

	// maxWaitingRevivals limits the batches of revivals that wait for the goroutine of
	// [Manager.Run].
	maxWaitingRevivals = 64

	// idleTick replaces [Tick] while there is no lease. The leader then only has to notice the end
	// of its term.
	idleTick = time.Second

	// proposalTimeout limits how long a proposal waits for its commit.
	// Then its leases become due again.
	proposalTimeout = 5 * time.Second
)

// Propose commits operations, which take effect only in the given term, and returns the result of
// each. If [fault.IsUnknown] is true for the error, they may still be committed.
type Propose func(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error)

// Manager is the leader's part of the leases. It renews them when nodes forward heartbeats,
// proposes their expiry, and gets their ages from the previous leader. On other nodes it only
// waits. Its methods are safe for concurrent use.
type Manager struct {
	cluster Cluster
	lessor  *Lessor
	propose Propose
	state   func() *catalog.State
	logger  *slog.Logger

	proposals chan struct{} // one element for each running proposal
	revivals  chan revivals // to be proposed by the goroutine of Run

	mu         sync.Mutex
	forwarders map[string]bool // nodes that have forwarded heartbeats, by Raft ID; true once a node is being pinged

	transfer atomic.Pointer[transferredAges] // nil unless the next leader is reading the ages

	expired, revived, deregistered atomic.Uint64
}

type revivals struct {
	term uint64
	ops  []operation.Operation
}

// NewManager returns the manager of a node. The lessor must follow the state that the function
// state returns.
func NewManager(
	cluster Cluster, lessor *Lessor, propose Propose, state func() *catalog.State, logger *slog.Logger,
) *Manager {
	return &Manager{
		cluster:    cluster,
		lessor:     lessor,
		propose:    propose,
		state:      state,
		logger:     logger,
		proposals:  make(chan struct{}, maxProposals),
		revivals:   make(chan revivals, maxWaitingRevivals),
		forwarders: map[string]bool{},
	}
}

// HandleCalls sets the handlers for the calls of other nodes.
func (m *Manager) HandleCalls(s rpc.Server) {
	callRenew.Handle(s, m.handleRenew)
	callPing.Handle(s, func(context.Context, rpc.None) (rpc.None, error) { return rpc.None{}, nil })
	callCrowd.Handle(s, m.handleCrowd)
	callTransfer.Handle(s, m.handleTransfer)
}

// Stats counts what this node has done as the leader.
type Stats struct {
	Expired      uint64 // leases that expired
	Revived      uint64 // expired leases that a heartbeat revived
	Deregistered uint64 // instances that were deregistered after their lease had expired
}

// Stats returns the counts since the start of the node.
func (m *Manager) Stats() Stats {
	return Stats{Expired: m.expired.Load(), Revived: m.revived.Load(), Deregistered: m.deregistered.Load()}
}

// Run manages the leases whenever this node is the leader, until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	for {
		if term := m.cluster.ReadyTerm(); term != 0 {
			m.lead(ctx, term)
		}
		if !concurrent.Receive(ctx, m.cluster.Elected()) {
			return
		}
	}
}

// lead manages the leases in one term, until the term or ctx ends.
func (m *Manager) lead(ctx context.Context, term uint64) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer m.lessor.demote()
	defer cancel()

	m.mu.Lock()
	clear(m.forwarders)
	m.mu.Unlock()
	m.lessor.promote(term)
	running.Go(func() { m.takeOver(ctx, term) })

	for m.cluster.ReadyTerm() == term {
		for range maxDueBatches {
			dueTerm, ops := m.lessor.due(maxOperations)
			if len(ops) > 0 {
				running.Go(func() { m.expire(ctx, dueTerm, ops) })
			}
			if len(ops) < maxOperations {
				break
			}
		}
		for _, node := range m.newForwarders() {
			running.Go(func() { m.watchForwarder(ctx, node) })
		}

		tick := Tick
		if m.lessor.isEmpty() {
			tick = idleTick
		}
		select {
		case <-time.After(concurrent.AlignedDelay(tick)):
		case <-m.lessor.gotFirstLease:
		case r := <-m.revivals:
			running.Go(func() { m.commit(ctx, r.term, r.ops) })
		case <-ctx.Done():
			return
		}
	}
}

// commit proposes operations of the lessor and reports the result to it.
func (m *Manager) commit(ctx context.Context, term uint64, ops []operation.Operation) {
	results, err := m.proposeWithinLimits(ctx, term, ops)
	rejected := err != nil && !fault.IsUnknown(err)
	m.lessor.proposalDone(term, ops, rejected)

	for n, result := range results {
		if !result.Changed {
			continue
		}
		switch ops[n].(type) {
		case operation.ExpireLease:
			m.expired.Add(1)
		case operation.ReviveLease:
			m.revived.Add(1)
		case operation.DeregisterExpired:
			m.deregistered.Add(1)
		}
	}
}

// proposeWithinLimits proposes operations within the limits [maxProposals] and [proposalTimeout].
func (m *Manager) proposeWithinLimits(
	ctx context.Context, term uint64, ops []operation.Operation,
) ([]operation.Result, error) {
	select {
	case m.proposals <- struct{}{}:
		defer func() { <-m.proposals }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	return m.propose(ctx, term, ops)
}
