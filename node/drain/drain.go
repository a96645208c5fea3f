// Package drain determines when clients have stopped using a deregistered instance.
//
// A client opts in by enabling acknowledgements when it watches a service. The node that serves the
// watch can then ask the client which changes it has applied. Each node tracks its own watches in
// [Watchers].
//
// The node that received the deregistration request coordinates the drain. It polls all nodes until
// every participating client has acknowledged the deregistration, or until the drain times out. It
// leaves out a node that has been gone for so long that its clients have abandoned it.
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
	// maxWait limits how long a node waits for its watches before it responds. With a longer wait,
	// a drain could not tell an unreachable node from one that is still waiting.
	maxWait = time.Second

	// The pause between two rounds of requests grows from minPause to maxPause. The second round
	// often completes the drain: it asks all nodes for the clients that one node has lost.
	minPause = 5 * time.Millisecond
	maxPause = 100 * time.Millisecond

	// responseTimeout is how long the response of another node may take in addition to its wait.
	responseTimeout = 250 * time.Millisecond
)

// Cluster is what this package needs of [node.Peers], which describes the methods.
type Cluster interface {
	RaftID() string
	Voters() []string
	NodeNames() map[string]string
	Silence(raftID string) time.Duration
	FormedCluster() bool
	rpc.Caller
}

// Drainer runs drains. All methods are safe for concurrent use.
type Drainer struct {
	cluster      Cluster
	watchers     *Watchers
	waitForIndex func(ctx context.Context, index uint64) error
}

// New returns the drainer of a node. The function waitForIndex returns when this node has applied
// an index, or an error if ctx ends before.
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
	responded bool // to the last request
	abandoned bool // see [Drainer.markAbandoned]
	progress  watchProgress
}

func (s *nodeStatus) complete() bool { return s.abandoned || (s.responded && s.progress.complete()) }

// Drain waits until all acknowledging watches of some services, on all nodes, have acknowledged an
// index. After the timeout, or when ctx ends, it returns what was acknowledged so far.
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
		request := progressRequest{Services: services, Index: index, Wait: min(left, maxWait), Names: missing}
		d.askAll(ctx, nodes, request)
		d.markAbandoned(nodes)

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

		if complete || left == 0 {
			return result(nodes)
		}
		pause := min(pauses.Next(), time.Until(deadline))
		if !concurrent.Sleep(ctx, pause) {
			return result(nodes)
		}
	}
}

// askAll updates the status of all nodes whose progress may have changed, or that may have the
// watches that other nodes have lost. While a node is silent, the others must say so in each round.
func (d *Drainer) askAll(ctx context.Context, nodes map[string]*nodeStatus, r progressRequest) {
	silent := d.silentNodes()
	needsAll := len(r.Names) > 0 || len(silent) > 0
	var calls sync.WaitGroup
	for id, s := range nodes {
		if slices.Contains(silent, id) {
			// If the network drops its packets, a call would delay every drain.
			s.responded = false
			continue
		}
		if s.responded && s.progress.complete() && !needsAll {
			continue
		}
		calls.Go(func() {
			progress, err := d.ask(ctx, id, r)
			switch {
			case err == nil:
				s.responded = true
				s.progress = progress
			case errors.Is(ctx.Err(), context.Canceled):
				// The caller gave up, which says nothing about the node.
			default:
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
		return watchProgress{}, fmt.Errorf("index %d has not been applied yet: %w", r.Index, err)
	}
	p := d.watchers.progress(ctx, r.Services, r.Index, r.Names)
	if d.cluster.FormedCluster() {
		// This process has run since the cluster was formed, so no watches were lost before it
		// started.
		p.JustStarted = false
	}
	p.Silent = d.silentNodes()
	return p, nil
}

// result returns the response to the client that deregistered the instance.
func result(nodes map[string]*nodeStatus) api.DrainResult {
	acknowledged := 0
	clients := map[string]bool{}
	unsureNodes := map[string]bool{} // They may have watches that the drain does not know.
	for _, s := range nodes {
		if s.abandoned {
			continue
		}
		acknowledged += s.progress.Acknowledged
		if !s.responded || s.progress.JustStarted {
			unsureNodes[NodePrefix+s.name] = true
		}
		for _, name := range slices.Concat(s.progress.Pending, s.progress.Lost) {
			withoutOwner := name[strings.LastIndex(name, ownerSeparator)+1:]
			clients[withoutOwner] = true
		}
	}

	unconfirmed := append([]string{}, slices.Sorted(maps.Keys(clients))...)
	unconfirmed = append(unconfirmed, slices.Sorted(maps.Keys(unsureNodes))...)
	return api.DrainResult{Confirmed: acknowledged, Unconfirmed: unconfirmed}
}
