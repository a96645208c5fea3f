package workaround

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/diskstall"
)

const (
	// callSync asks a node to write to its disk. It responds when the write is synced.
	callSync rpc.Method[rpc.None, rpc.None] = "sync"

	// callSyncMajority asks a node to send [callSync] to the voters of a [syncRequest].
	// It fails unless a majority responds.
	callSyncMajority rpc.Method[syncRequest, rpc.None] = "sync-majority"
)

// syncRequest is the request of [callSyncMajority].
type syncRequest struct {
	Voters   []string `json:"voters"`   // the Raft IDs of all voters but the sender
	Majority int      `json:"majority"` // how many of them are needed
}

const (
	stallCheckInterval = time.Second

	// stallConfirmations is how many checks in a row must find that only this node's disk hangs.
	// After a stall of shared storage, the disks of the nodes do not recover at the same instant.
	stallConfirmations = 3
)

// Voters is the cluster as a [StallGuard] sees it.
type Voters interface {
	rpc.Server
	rpc.Caller
	Voters() []string // returns their Raft IDs
}

// StallGuard decides when a node whose disk hangs must end. Raft sends and receives heartbeats
// while its main loop waits for the disk. So such a leader would stay the leader, and no write
// would succeed (hashicorp/raft 503).
//
// The node exits only if the others can form a majority without it.
// Otherwise an exit gains nothing, and a node that keeps running can still serve reads.
type StallGuard struct {
	self    string
	cluster Voters
	disk    *diskstall.Monitor
	sync    func() error

	syncs singleflight.Group // A sync can't be canceled. With this, a disk that hangs blocks only one goroutine.
}

// NewStallGuard returns the guard of the node with a Raft ID, and sets the handlers for its calls.
// The function sync writes to the disk.
func NewStallGuard(self string, cluster Voters, disk *diskstall.Monitor, sync func() error) *StallGuard {
	g := &StallGuard{self: self, cluster: cluster, disk: disk, sync: sync}
	callSync.Handle(cluster, func(ctx context.Context, none rpc.None) (rpc.None, error) { return none, g.Sync(ctx) })
	callSyncMajority.Handle(cluster, g.handleSyncMajority)
	return g
}

// Run returns a [diskstall.ErrStalled] when the node must end, or nil when ctx ends.
func (g *StallGuard) Run(ctx context.Context) error {
	confirmations := 0
	for concurrent.Sleep(ctx, stallCheckInterval) {
		if g.disk.Err() == nil || !g.othersCanContinue(ctx) {
			confirmations = 0
			continue
		}
		confirmations++
		if err := g.disk.Err(); err != nil && confirmations >= stallConfirmations {
			return fmt.Errorf("%w; this node is exiting so that the rest of the cluster can continue without it; "+
				"check the disk and restart the node", err)
		}
	}
	return nil
}

// othersCanContinue reports whether a majority of the voters, without this node, can write to their
// disks. They must really write: while the leader waits for its disk, they get no entries, and
// would not notice that their own disks hang too.
//
// This node asks each of the other voters to do that check, and one success is enough. It can't do
// the check itself, because it may not reach all voters. Such a node must exit too: if it is the
// leader, its heartbeats to one voter can be enough to prevent an election.
func (g *StallGuard) othersCanContinue(ctx context.Context) bool {
	voters := g.cluster.Voters()
	majority := len(voters)/2 + 1
	others := slices.DeleteFunc(voters, func(id string) bool { return id == g.self })
	return enoughSucceed(ctx, g, others, 1, callSyncMajority, syncRequest{Voters: others, Majority: majority})
}

func (g *StallGuard) handleSyncMajority(ctx context.Context, request syncRequest) (rpc.None, error) {
	known := slices.DeleteFunc(g.cluster.Voters(), func(id string) bool { return !slices.Contains(request.Voters, id) })
	if !enoughSucceed(ctx, g, known, request.Majority, callSync, rpc.None{}) {
		return rpc.None{}, errors.New("could not confirm that a quorum of voters can write to disk")
	}
	return rpc.None{}, nil
}

// enoughSucceed sends a request to nodes in parallel, and reports whether enough calls succeed
// within the limit for a write.
func enoughSucceed[T any](
	ctx context.Context, g *StallGuard, ids []string, enough int, call rpc.Method[T, rpc.None], request T,
) bool {
	ctx, cancel := context.WithTimeout(ctx, g.disk.Limit())
	defer cancel()
	succeeded := concurrent.AskEnough(ctx, ids, enough, func(ctx context.Context, id string) bool {
		_, err := call.Call(ctx, g.cluster, id, request)
		return err == nil
	})
	return succeeded >= enough
}

// Sync writes to the disk of this node, and waits for that until ctx ends.
// Concurrent calls share a write.
func (g *StallGuard) Sync(ctx context.Context) error {
	if err := g.disk.Err(); err != nil {
		return err
	}
	select {
	case result := <-g.syncs.DoChan("", func() (any, error) { return nil, g.sync() }):
		return result.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
