package server

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/codec"
)

const (
	// stateCheckInterval is the average time between two state checks.
	// A corrupted state can be served for about this long.
	stateCheckInterval = 10 * time.Second

	// firstStateCheck is the time from the start to the first state check.
	// It is short, because the loaded state may be corrupted.
	firstStateCheck = time.Second

	stateHashTimeout = 2 * time.Second // for the responses of the other voters
	stateHashWait    = time.Second     // for this node to apply the index that another node asks about
)

// callStateHash asks another node for the hash of its state at an index. The name must change with
// the encoding of the state. Otherwise nodes of two versions would find each other's state
// corrupted during a rolling upgrade.
const callStateHash rpc.Method[uint64, codec.Hash] = "state-hash-1"

// stateChecker compares the hash of this node's state with the hashes of the voters. All nodes
// apply the same log, so at the same index they must have the same hash.
type stateChecker struct {
	cluster interface {
		RaftID() string
		Voters() []string
		Diverged() error
		rpc.Caller
	}
	machine *fsm.Machine
	log     *slog.Logger

	disagreeing atomic.Int64 // voters with another hash at the last check
	last        atomic.Pointer[stateCheck]
}

// run checks the state until ctx ends, and then returns nil.
// If the state is corrupted, it returns the result of that check.
func (c *stateChecker) run(ctx context.Context) *stateCheck {
	delay := firstStateCheck
	for concurrent.Sleep(ctx, delay) {
		if check := c.check(ctx); check != nil {
			if check.corrupted() {
				return check
			}
			c.report(check)
			c.last.Store(check)
		}

		// A jitter of up to a fifth in each direction keeps the nodes from asking at the same time.
		delay = stateCheckInterval*4/5 + rand.N(stateCheckInterval*2/5)
	}
	return nil
}

// check asks all voters for their hash at this node's newest index.
// It returns nil if this node has no hash to compare.
func (c *stateChecker) check(ctx context.Context) *stateCheck {
	index := c.machine.Applied()
	own, ok := c.machine.HashAt(index)
	if !ok || index == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, stateHashTimeout)
	defer cancel()
	voters := c.cluster.Voters()
	check := &stateCheck{
		index:  index,
		time:   time.Now(),
		own:    own,
		voters: len(voters),
		nodes:  map[codec.Hash][]string{},
	}
	hashes := concurrent.AskAll(voters, func(id string) (codec.Hash, error) {
		if id == c.cluster.RaftID() {
			return own, nil
		}
		return callStateHash.Call(ctx, c.cluster, id, index)
	})
	if c.cluster.Diverged() != nil {
		return nil // The state differs, but is not corrupted. It must stay until an operator has saved it.
	}
	for id, hash := range hashes {
		check.nodes[hash] = append(check.nodes[hash], id)
	}
	return check
}

func (c *stateChecker) handleHashRequest(ctx context.Context, index uint64) (codec.Hash, error) {
	if err := c.cluster.Diverged(); err != nil {
		return codec.Hash{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, stateHashWait)
	defer cancel()
	if err := c.machine.WaitForIndex(ctx, index); err != nil {
		return codec.Hash{}, err
	}
	if hash, ok := c.machine.HashAt(index); ok {
		return hash, nil
	}
	return codec.Hash{}, fmt.Errorf("no state hash available for index %d", index)
}

// report logs when voters begin and cease to disagree with this node.
func (c *stateChecker) report(check *stateCheck) {
	disagreeing := check.disagreeing()
	before := c.disagreeing.Swap(int64(disagreeing))
	log := c.log.With("index", check.index, "state_hash", check.own, "other_hashes", check.others())
	switch {
	case disagreeing > 0 && before == 0:
		log.Error("state hash mismatch between nodes",
			"hint", "this node keeps running unless a majority of voters agree on a different hash")
	case disagreeing == 0 && before > 0:
		log.Info("state hashes match again on all reachable nodes")
	}
}

// stateCheck is the result of one state check.
type stateCheck struct {
	index  uint64
	time   time.Time
	own    codec.Hash
	voters int                     // all voters, including those that did not respond
	nodes  map[codec.Hash][]string // the voters that have each hash
}

// corrupted reports whether a majority of all voters agrees on another hash than this node's. At
// most one of three voters can find its state corrupted.
func (c *stateCheck) corrupted() bool {
	for hash, nodes := range c.nodes {
		if hash != c.own && len(nodes) > c.voters/2 {
			return true
		}
	}
	return false
}

// disagreeing returns the number of voters with another hash.
func (c *stateCheck) disagreeing() (n int) {
	for hash, nodes := range c.nodes {
		if hash != c.own {
			n += len(nodes)
		}
	}
	return n
}

// others lists the other hashes and the nodes that have them, for logs.
func (c *stateCheck) others() string {
	var others []string
	for hash, nodes := range c.nodes {
		if hash != c.own {
			slices.Sort(nodes)
			others = append(others, fmt.Sprintf("%s (%s)", hash, strings.Join(nodes, ", ")))
		}
	}
	slices.Sort(others)
	return strings.Join(others, "; ")
}

// lastStateCheck returns the result of the latest state check, or nil if there was none.
func (s *Server) lastStateCheck() *api.StateCheck {
	check := s.stateChecker.last.Load()
	if check == nil {
		return nil
	}
	result := &api.StateCheck{Index: check.index, Time: check.time.UTC()}
	for id, name := range s.member.NodeNames() {
		if id == s.member.RaftID() || slices.Contains(check.nodes[check.own], id) {
			result.Nodes = append(result.Nodes, name)
		}
	}
	slices.Sort(result.Nodes)
	return result
}

func (s *Server) stateHash() (hash string, index uint64) {
	state := s.machine.State()
	return state.Hash().String(), state.Index
}
