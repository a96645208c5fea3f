package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// Raft needs only connections that the leader opens. But writes and the heartbeats of instances
// arrive on connections that the followers open, so a leader must test that direction too.

const (
	// callCallBack asks a node to call the node with a Raft id, on the connection on which it
	// forwards writes and heartbeats. It also fails if such a call has failed recently.
	callCallBack rpc.Method[string, rpc.None] = "call-back"

	// callConnectBack asks a node to test new connections to the node with a Raft id; see
	// [peer.Table.Connect].
	callConnectBack rpc.Method[string, rpc.None] = "connect-back"
)

// connectBackTimeout limits [callConnectBack], before the multiplier. It is longer than the test
// itself, so that the other node keeps the result in its table.
const connectBackTimeout = 5 * time.Second

// recentFailure is how long a follower reports a failed call to its leader.
// It is long enough for a leader that has just begun a [recheckPause].
const recentFailure = 5 * time.Second

var errLeaderRPCsFailing = errors.New("recent RPCs to the leader failed")

// MajorityCanCall reports whether a majority of the voters can call this leader, and could do so in
// the last seconds. The leader counts as one of them. Without a fault, that takes two round trips.
// With one, it can take seconds. Concurrent calls share a round.
func (n *Node) MajorityCanCall(ctx context.Context) bool {
	canCall, err := n.callBacks.ask(ctx)
	return err == nil && canCall
}

// requestCallBacks is one round of [Node.MajorityCanCall].
func (n *Node) requestCallBacks(ctx context.Context) (majorityCanCall bool, _ error) {
	voters := n.reachableVoters()
	calls, cancel := context.WithTimeout(ctx, n.Scaled(confirmTimeout))
	defer cancel()
	calledBack := concurrent.AskEnough(calls, voters, len(voters), func(ctx context.Context, e peer.Entry) bool {
		_, err := callCallBack.Call(ctx, n.peers, e.RaftID, n.id)
		return err == nil
	})
	if !n.isMajority(calledBack) {
		return false, nil
	}

	// These calls were small. If one voter has failed, large calls may fail from all of them.
	return calledBack == len(voters) || n.testInboundLinks(ctx) == nil, nil
}

// testInboundLinks returns nil if a majority of the voters can open new connections to this node,
// and exchange large messages with it. This node counts as one of them. Otherwise the error names
// the broken links.
func (n *Node) testInboundLinks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(connectBackTimeout))
	defer cancel()

	var mu sync.Mutex
	var broken []string
	connected := n.majorityAgrees(ctx, func(ctx context.Context, id string) bool {
		_, err := callConnectBack.Call(ctx, n.peers, id, n.id)
		if err != nil {
			mu.Lock()
			defer mu.Unlock()
			broken = append(broken, fmt.Sprintf("%s cannot reach it (%s)", n.peers.NameOf(id), peer.DescribeError(err)))
		}
		return err == nil
	})
	if connected {
		return nil
	}
	slices.Sort(broken)
	return fmt.Errorf("%s is not reachable from a quorum of voters: %s",
		n.peers.LabelOf(n.id), strings.Join(broken, "; "))
}

// majorityAgrees calls a function for all voters in parallel, until it is true for a majority.
func (n *Node) majorityAgrees(ctx context.Context, agrees func(ctx context.Context, raftID string) bool) bool {
	voters := n.peers.Voters()
	majority := len(voters)/2 + 1
	return concurrent.AskEnough(ctx, voters, majority, agrees) >= majority
}

func (n *Node) handleCallBack(ctx context.Context, leader string) (rpc.None, error) {
	if n.callHasFailed(leader) {
		return rpc.None{}, errLeaderRPCsFailing
	}
	_, err := callTerm.Call(ctx, n.peers, leader, rpc.None{}) // Any call would do.
	return rpc.None{}, err
}

func (n *Node) handleConnectBack(ctx context.Context, raftID string) (rpc.None, error) {
	m, err := n.peers.Member(raftID)
	if err != nil {
		return rpc.None{}, err
	}
	if err := n.peers.Connect(ctx, m); err != nil {
		return rpc.None{}, errors.New(peer.DescribeError(err))
	}
	return rpc.None{}, nil
}

// suspectsLinks reports whether the table of peers gives this leader a reason to test its links.
// One running voter that can't call it is enough. If only large packets are lost, the other voters
// notice nothing until they send one.
func (n *Node) suspectsLinks() bool {
	reachable := n.reachableVoters()
	reportsFailure := func(e peer.Entry) bool { return e.Status.LeaderCallsFail }
	return !n.isMajority(len(reachable)) || slices.ContainsFunc(reachable, reportsFailure)
}

// reachableVoters returns the voters that respond to this node, including itself.
func (n *Node) reachableVoters() peer.View {
	return n.peers.View().Filter(func(e peer.Entry) bool { return e.Voter && !e.Unreachable() })
}

// callHasFailed reports whether a call of this node to its leader has failed recently.
func (n *Node) callHasFailed(leader string) bool {
	failedAt := n.peers.Get(leader).FailedAt
	return failedAt.After(n.LeaderSince()) && time.Since(failedAt) < recentFailure
}
