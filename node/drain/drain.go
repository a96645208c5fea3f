// Package drain tells when the clients of a cluster have stopped using an instance that was deregistered.
//
// A client that wants to be waited for opens an acknowledging watch and reports on request which index it has applied.
// Every node keeps the [Watchers] that are connected to it. The node that got the deregistration asks all nodes for
// their progress, until every client has acknowledged the index of the deregistration or the time is over.
//
// This package is part of the Muster server. It is not a stable API.
package drain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

const callProgress rpc.Method[progressRequest, watchProgress] = "drain-progress"

const (
	// maxWait limits how long a node waits for its watches before it responds. So an unreachable node is noticed.
	maxWait = time.Second

	// The pause between two rounds of requests grows from minPause to maxPause. The second round often completes the
	// drain: it asks all nodes for the clients that one node has lost.
	minPause = 5 * time.Millisecond
	maxPause = 100 * time.Millisecond

	// responseTimeout is how long the response of another node may take in addition to its wait.
	responseTimeout = 250 * time.Millisecond
)

// Cluster is what this package needs of [node.Peers], which describes the methods.
type Cluster interface {
	RaftID() string
	NodeNames() map[string]string
	FormedCluster() bool
	rpc.Caller
}

// Drainer runs drains. All methods are safe for concurrent use.
type Drainer struct {
	cluster      Cluster
	watchers     *Watchers
	waitForIndex func(ctx context.Context, index uint64) error
}

// New returns the drainer of a node. The function waitForIndex returns when this node has applied an index, or an error
// if ctx ends before.
func New(cluster Cluster, watchers *Watchers, waitForIndex func(ctx context.Context, index uint64) error) *Drainer {
	return &Drainer{cluster: cluster, watchers: watchers, waitForIndex: waitForIndex}
}

// HandleCalls sets the handler for the calls of other nodes.
func (d *Drainer) HandleCalls(s rpc.Server) { callProgress.Handle(s, d.progress) }

type progressRequest struct {
	Services []string      `json:"services"`
	Index    uint64        `json:"index"`
	Wait     time.Duration `json:"wait"`
	Names    []string      `json:"names,omitempty"` // of watches that other nodes have lost
}

// nodeStatus is what a drain knows about one node.
type nodeStatus struct {
	name      string
	responded bool // the last request
	progress  watchProgress
}

func (s *nodeStatus) complete() bool { return s.responded && s.progress.complete() }

// Drain waits until all acknowledging watches of some services, on all nodes, have acknowledged an index. It returns
// the result after the timeout or when ctx ends, too.
func (d *Drainer) Drain(ctx context.Context, services []string, index uint64, timeout time.Duration) api.DrainResult {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(responseTimeout))
	defer cancel()
	nodes := map[string]*nodeStatus{}
	for id, name := range d.cluster.NodeNames() {
		nodes[id] = &nodeStatus{name: name}
	}
	found := map[string]bool{} // names that have acknowledged the index on another node than the one that lost them
	var missing []string       // names that were lost and not found yet
	pauses := backoff.New(minPause, maxPause).WithJitter(0)
	for {
		left := max(0, time.Until(deadline))
		d.askAll(ctx, nodes, progressRequest{Services: services, Index: index, Wait: min(left, maxWait), Names: missing})
		missing = nil
		complete := true
		for _, s := range nodes {
			for _, name := range s.progress.Found {
				found[name] = true
			}
		}
		for _, s := range nodes {
			s.progress.Lost = slices.DeleteFunc(s.progress.Lost, func(name string) bool { return found[name] })
			missing = append(missing, s.progress.Lost...)
			complete = complete && s.complete()
		}
		if complete || left == 0 || !concurrent.Sleep(ctx, min(pauses.Next(), time.Until(deadline))) {
			return result(nodes)
		}
	}
}

// askAll updates the status of all nodes that may have something new to tell.
func (d *Drainer) askAll(ctx context.Context, nodes map[string]*nodeStatus, r progressRequest) {
	var calls sync.WaitGroup
	for id, s := range nodes {
		if s.complete() && len(r.Names) == 0 {
			continue
		}
		calls.Go(func() {
			progress, err := d.ask(ctx, id, r)
			switch {
			case err == nil:
				s.responded, s.progress = true, progress
			case !errors.Is(ctx.Err(), context.Canceled): // Otherwise the caller gave up, which is not the node's fault.
				s.responded = false
			}
		})
	}
	calls.Wait()
}

func (d *Drainer) ask(ctx context.Context, id string, r progressRequest) (watchProgress, error) {
	if id == d.cluster.RaftID() {
		return d.progress(ctx, r)
	}
	ctx, cancel := context.WithTimeout(ctx, r.Wait+responseTimeout)
	defer cancel()
	return callProgress.Call(ctx, d.cluster, id, r)
}

func (d *Drainer) progress(ctx context.Context, r progressRequest) (watchProgress, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Wait)
	defer cancel()
	if err := d.waitForIndex(ctx, r.Index); err != nil {
		return watchProgress{}, fmt.Errorf("index %d is not applied yet: %w", r.Index, err)
	}
	p := d.watchers.progress(ctx, r.Services, r.Index, r.Names)
	if d.cluster.FormedCluster() {
		p.JustStarted = false // There were no watches before this process started.
	}
	return p, nil
}

// result returns the response to the client that deregistered the instance.
func result(nodes map[string]*nodeStatus) api.DrainResult {
	acknowledged := 0
	clients, unsure := map[string]bool{}, map[string]bool{}
	for _, s := range nodes {
		acknowledged += s.progress.Acknowledged
		if !s.responded || s.progress.JustStarted {
			unsure[NodePrefix+s.name] = true
		}
		for _, name := range slices.Concat(s.progress.Pending, s.progress.Lost) {
			clients[name[strings.LastIndex(name, ownerSeparator)+1:]] = true
		}
	}
	unconfirmed := append([]string{}, slices.Sorted(maps.Keys(clients))...)
	return api.DrainResult{Confirmed: acknowledged, Unconfirmed: append(unconfirmed, slices.Sorted(maps.Keys(unsure))...)}
}
