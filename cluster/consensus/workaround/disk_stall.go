package workaround

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/diskstall"
)

// The calls between the nodes.
const (
	// CallSync asks a node to write to its disk. It responds when the write is synced.
	CallSync = "sync"

	// CallSyncMajority asks a node to send [CallSync] to the voters of a [SyncRequest]. It fails unless a majority responds.
	CallSyncMajority = "sync-majority"
)

// SyncRequest is the request of [CallSyncMajority].
type SyncRequest struct {
	Voters   []string `json:"voters"`   // their IDs, without that of the sender
	Majority int      `json:"majority"` // how many of them are needed
}

const (
	stallCheckInterval = time.Second

	// stallConfirmations is how many checks in a row must find that only this node's disk hangs. After a stall of shared storage,
	// the disks of the nodes do not recover at the same instant.
	stallConfirmations = 3
)

// Voters is the cluster as a [StallGuard] sees it.
type Voters interface {
	// RaftID returns the ID of this node, and Voters those of all voters.
	RaftID() string
	Voters() []string

	// Call sends a request to a node, which may be this one.
	Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error)
}

// StallGuard decides when a node whose disk hangs must end. Raft sends and receives heartbeats while its main loop waits for the
// disk. So such a leader would stay the leader, and no write would succeed (hashicorp/raft 503).
//
// The node exits only if the others can form a majority without it. Otherwise nothing is gained, and it can still serve reads.
type StallGuard struct {
	Cluster Voters
	Disk    *diskstall.Monitor
	Sync    func() error // writes to the disk of Raft

	syncs singleflight.Group // A sync can't be canceled. With this, a disk that hangs blocks only one goroutine.
}

// Run returns a [diskstall.ErrStalled] when the node must end, or nil when ctx ends.
func (g *StallGuard) Run(ctx context.Context) error {
	confirmations := 0
	for concurrent.Sleep(ctx, stallCheckInterval) {
		if g.Disk.Err() == nil || !g.othersCanContinue(ctx) {
			confirmations = 0
			continue
		}
		confirmations++
		if err := g.Disk.Err(); err != nil && confirmations >= stallConfirmations {
			return fmt.Errorf("%w; the other nodes can continue without this one, so it exits: "+
				"check the disk, and start the node again", err)
		}
	}
	return nil
}

// othersCanContinue reports whether a majority of the voters, without this node, can write to their disks. They must really write:
// while the leader waits for its disk, they get no entries, and would not notice that their own disks hang too.
//
// Each of the others checks that for this node, which may not reach them all. If it is the leader, its heartbeats to one voter can
// be enough to prevent an election.
func (g *StallGuard) othersCanContinue(ctx context.Context) bool {
	voters := g.Cluster.Voters()
	majority := len(voters)/2 + 1
	others := slices.DeleteFunc(voters, func(id string) bool { return id == g.Cluster.RaftID() })
	request, err := json.Marshal(SyncRequest{others, majority})
	return err == nil && g.enoughSucceed(ctx, others, 1, func(ctx context.Context, id string) ([]byte, error) {
		return g.Cluster.Call(ctx, id, CallSyncMajority, request)
	})
}

// HandleSyncMajority is the handler of [CallSyncMajority]. It can be called concurrently.
func (g *StallGuard) HandleSyncMajority(ctx context.Context, request SyncRequest) ([]byte, error) {
	known := slices.DeleteFunc(g.Cluster.Voters(), func(id string) bool { return !slices.Contains(request.Voters, id) })
	synced := g.enoughSucceed(ctx, known, request.Majority, func(ctx context.Context, id string) ([]byte, error) {
		return g.Cluster.Call(ctx, id, CallSync, nil)
	})
	if !synced {
		return nil, errors.New("no majority of the voters has confirmed a write to its disk")
	}
	return nil, nil
}

// enoughSucceed calls nodes in parallel, and reports whether the needed number of calls succeeds within the limit for a write.
func (g *StallGuard) enoughSucceed(ctx context.Context, ids []string, needed int, call func(context.Context, string) ([]byte, error)) bool {
	ctx, cancel := context.WithTimeout(ctx, g.Disk.Limit())
	defer cancel()
	var count atomic.Int64
	responses := concurrent.AskAll(ids, func(id string) ([]byte, error) {
		response, err := call(ctx, id)
		if err == nil && count.Add(1) == int64(needed) {
			cancel() // The rest is not needed.
		}
		return response, err
	})
	return len(responses) >= needed
}

// HandleSync is the handler of [CallSync]. It can be called concurrently.
func (g *StallGuard) HandleSync(ctx context.Context, _ []byte) ([]byte, error) {
	if err := g.Disk.Err(); err != nil {
		return nil, err
	}
	select {
	case result := <-g.syncs.DoChan("", func() (any, error) { return nil, g.Sync() }):
		return nil, result.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
