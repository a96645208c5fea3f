package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/codec"
)

const (
	// leaderWait limits how long a call waits for a leader.
	leaderWait = 7 * time.Second

	// leaderRetryInterval is the pause before the next try if the known leader did not accept a
	// call.
	leaderRetryInterval = 20 * time.Millisecond

	// lateResponseWait is how long a call waits for the response of a leader after another node has
	// become the leader. A leader that transfers leadership responds before that.
	lateResponseWait = 250 * time.Millisecond

	// silentResponseWait replaces lateResponseWait if the previous leader has sent nothing for more
	// than maxHeartbeatGap times the multiplier, and so has not transferred its leadership.
	silentResponseWait = 25 * time.Millisecond
	maxHeartbeatGap    = 250 * time.Millisecond
)

// CallLeader has the leader handle a request, and returns the response. If this node is the leader,
// its handler is called directly. The handler must return [fault.ErrNotLeader] if its node is not,
// or no longer, the leader.
//
// CallLeader waits for a leader for up to 7 s. It tries again as long as nothing was done: the node
// was not the leader or could not be reached. It stops waiting for a response soon after another
// node has become the leader, because the previous leader may be paused or cut off. If only other
// nodes reach the leader, one of them relays the request.
//
// The error comes from the handler, or is [fault.ErrNoLeader] or [fault.ErrTimeout]. If the leader
// may have handled the request although no response came, [fault.IsUnknown] is true.
func (n *Node) CallLeader(ctx context.Context, name string, request []byte) ([]byte, error) {
	return n.callLeader(ctx, name, request, false)
}

// CallLeaderIdempotent is like [Node.CallLeader], for requests that may be handled more than once:
// it also tries again if the leader may have handled the request but did not respond.
func (n *Node) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	return n.callLeader(ctx, name, request, true)
}

func (n *Node) callLeader(
	ctx context.Context, name string, request []byte, idempotent bool,
) (response []byte, err error) {
	call := n.newCall(func(ctx context.Context, to route) (err error) {
		response, err = n.sender(to)(ctx, name, request)
		return err
	})
	call.idempotent = idempotent
	err = call.run(ctx)
	return response, err
}

func (n *Node) newCall(try func(context.Context, route) error) leaderCall {
	return leaderCall{route: n.route, writeError: n.WriteError, try: try}
}

// sender returns a function that makes one try of a call to the leader.
// That function returns [fault.ErrNotLeader] if nothing was done.
func (n *Node) sender(to route) rpc.Sender {
	return func(ctx context.Context, name string, request []byte) (response []byte, err error) {
		switch to.leader {
		case "":
			return nil, fault.ErrNotLeader
		case n.id:
			return n.peers.Call(ctx, to.leader, name, request)
		}
		err = untilSuccessor(ctx, n.route, n.responseWait, to.leader, func(ctx context.Context) (err error) {
			response, err = n.callVia(ctx, to, name, request)
			if errors.Is(err, peer.ErrUnreachable) || errors.Is(err, peer.ErrRefused) {
				return fault.ErrNotLeader
			}
			if errors.Is(err, peer.ErrNoResponse) {
				return fault.Unknown(fmt.Errorf("%w responded: %w", fault.ErrNoLeader, err))
			}
			return err
		})
		return response, err
	}
}

// routeSource is the type of [leadership.route].
type routeSource = func() (r route, changed <-chan struct{})

// leaderCall is a call to the leader, with as many tries as it needs.
type leaderCall struct {
	route      routeSource
	writeError func() error
	idempotent bool

	// try calls a node that is said to be the leader. The error [fault.ErrNotLeader] means that
	// nothing was done. If [fault.IsUnknown] is true for the error, the call may have taken effect.
	try func(ctx context.Context, to route) error
}

func (c leaderCall) run(ctx context.Context) error {
	giveUp := time.NewTimer(leaderWait)
	defer giveUp.Stop()
	uncertain := false // an earlier try may have taken effect
	for {
		to, changed := c.route()
		err := fault.ErrNotLeader
		if to.leader != "" {
			err = c.try(ctx, to)
		}
		if !c.mayRetry(ctx, err) {
			if ctx.Err() != nil && errors.Is(err, fault.ErrTimeout) {
				err = c.explainTimeout(err)
			}
			return finalRetryError(err, uncertain)
		}

		uncertain = uncertain || fault.IsUnknown(err)
		select {
		case <-changed:
		case <-time.After(leaderRetryInterval):
		case <-giveUp.C:
			return finalRetryError(noLeaderError(c.writeError(), "accepted the request"), uncertain)
		case <-ctx.Done():
			reason := noLeaderError(c.writeError(), "accepted the request")
			return finalRetryError(fmt.Errorf("%w: %s", fault.ErrTimeout, reason.Error()), uncertain)
		}
	}
}

// mayRetry reports whether another try may follow a try that has returned err.
func (c leaderCall) mayRetry(ctx context.Context, err error) bool {
	if errors.Is(err, fault.ErrNotLeader) {
		return true
	}
	safeToRepeat := c.idempotent && fault.IsUnknown(err)
	return safeToRepeat && ctx.Err() == nil
}

// explainTimeout adds why writes currently fail, if that is known.
func (c leaderCall) explainTimeout(err error) error {
	if reason := c.writeError(); reason != nil {
		return fmt.Errorf("%w: %s", err, reason.Error())
	}
	return err
}

// finalRetryError returns the error of a call, given the error of its last try. If an earlier try may
// have taken effect (uncertain), it marks the outcome as unknown. Only a rejection by the state
// machine still counts as a known outcome.
func finalRetryError(err error, uncertain bool) error {
	if err == nil || !uncertain {
		return err
	}
	rejectedByStateMachine := fault.IndexOf(err) != 0
	if rejectedByStateMachine || fault.IsUnknown(err) {
		return err
	}
	return fault.Unknown(err)
}

// responseWait returns how long a call still waits for a leader that has just been replaced.
func (n *Node) responseWait(leader string) time.Duration {
	if n.peers.Port.RaftSilence(leader) > n.Scaled(maxHeartbeatGap) {
		return silentResponseWait
	}
	return lateResponseWait
}

// untilSuccessor runs a call to a leader. When another node has become the leader, it cancels the
// call after the time that responseWait returns.
func untilSuccessor(
	ctx context.Context, routes routeSource, responseWait func(leader string) time.Duration,
	leader string, call func(context.Context) error,
) error {
	tryCtx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		if awaitSuccessor(tryCtx, routes, leader) {
			concurrent.Sleep(tryCtx, responseWait(leader))
			cancel()
		}
	})
	err := call(tryCtx)
	cancel()
	watch.Wait()
	if ctx.Err() != nil && fault.IsUnknown(err) {
		err = fault.Unknown(fmt.Errorf("%w before the leader responded", fault.ErrTimeout))
	}
	return err
}

// awaitSuccessor waits until another node is the leader. It returns false if ctx ends before.
func awaitSuccessor(ctx context.Context, routes routeSource, leader string) bool {
	for {
		current, changed := routes()
		if current.leader != leader && current.leader != "" {
			return true
		}
		if !concurrent.Receive(ctx, changed) {
			return false
		}
	}
}

// callRelay asks a node to relay a request to the leader that it follows.
const callRelay rpc.Method[relayed, relayed] = "relay"

// relayed is the encoded request or response of another call.
type relayed struct {
	name string
	body []byte
}

func (m *relayed) Fields(c *codec.Coder) {
	codec.String(c, 1, "name", &m.name)
	codec.Bytes(c, 2, "body", &m.body)
}

// callVia calls the leader directly, or through the node that the route names.
func (n *Node) callVia(ctx context.Context, to route, name string, request []byte) ([]byte, error) {
	if to.via == "" {
		return n.peers.Call(ctx, to.leader, name, request)
	}
	response, err := callRelay.Call(ctx, n.peers, to.via, relayed{name: name, body: request})
	return response.body, err
}

// handleRelay tries the leader once, and only directly, so a request is relayed at most once.
// The node that has sent the request retries it if necessary.
func (n *Node) handleRelay(ctx context.Context, request relayed) (relayed, error) {
	leader, _ := n.Leader()
	body, err := n.sender(route{leader: leader})(ctx, request.name, request.body)
	return relayed{body: body}, err
}
