package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

const (
	// leaderWait limits how long a call waits for a leader.
	leaderWait = 7 * time.Second

	// leaderRetryInterval is the pause before the next try if the known leader did not accept a call.
	leaderRetryInterval = 20 * time.Millisecond

	// lateResponseWait is how long a call waits for the response of a leader after another node has become the leader. A leader
	// that transfers leadership responds before that.
	lateResponseWait = 250 * time.Millisecond
)

// router sends calls to the leader, whichever node that is.
type router struct {
	raft       *raftNode
	leadership *leadership
	directory  *directory
	diagnosis  *diagnosis
}

// CallLeader has the leader handle a request, and returns the response. If this node is the leader, its handler is called
// directly. The handler must return [fault.ErrNotLeader] if its node is not, or no longer, the leader.
//
// CallLeader waits for a leader for up to 7 s. It tries again as long as nothing was done: the node was not the leader or
// could not be reached. It stops waiting for a response soon after another node has become the leader, because the previous
// leader may be paused or cut off. If only other nodes reach the leader, one of them relays the request.
//
// The error is that of the handler, or [fault.ErrNoLeader] or [fault.ErrTimeout]. If the leader may have handled the request
// although no response came, [fault.IsUnknown] is true.
func (r *router) CallLeader(ctx context.Context, name string, request []byte) ([]byte, error) {
	return r.callLeader(ctx, name, request, false)
}

// CallLeaderIdempotent is like [Member.CallLeader], for requests that may be handled more than once: it also tries again if
// the leader may have handled the request but did not respond.
func (r *router) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	return r.callLeader(ctx, name, request, true)
}

func (r *router) callLeader(ctx context.Context, name string, request []byte, idempotent bool) (response []byte, err error) {
	call := r.newCall(func(ctx context.Context, to route) (err error) {
		response, err = r.send(ctx, to, name, request)
		return err
	})
	call.idempotent = idempotent
	err = call.run(ctx)
	return response, err
}

func (r *router) newCall(try func(context.Context, route) error) leaderCall {
	return leaderCall{route: r.leadership.route, writeError: r.diagnosis.WriteError, try: try}
}

// send is one try of a call to the leader. It returns [fault.ErrNotLeader] if nothing was done.
func (r *router) send(ctx context.Context, to route, name string, request []byte) (response []byte, err error) {
	switch to.leader {
	case "":
		return nil, fault.ErrNotLeader
	case r.raft.id:
		return r.directory.Call(ctx, to.leader, name, request)
	}
	if to.via != "" {
		name, request = callRelay, relayRequest(name, request)
	}
	err = untilSuccessor(ctx, r.leadership.route, to.leader, func(ctx context.Context) (err error) {
		response, err = r.directory.Call(ctx, to.next(), name, request)
		if errors.Is(err, peer.ErrUnreachable) || errors.Is(err, peer.ErrRefused) {
			return fault.ErrNotLeader
		}
		if errors.Is(err, peer.ErrNoResponse) {
			return fault.Unknown(fmt.Errorf("%w has responded: %w", fault.ErrNoLeader, err))
		}
		return err
	})
	return response, err
}

// routeSource is [leadership.route].
type routeSource = func() (r route, changed <-chan struct{})

// leaderCall is a call to the leader, with as many tries as it needs.
type leaderCall struct {
	route      routeSource
	writeError func() error
	idempotent bool

	// try calls a node that is said to be the leader. [fault.ErrNotLeader] means that nothing was done, [fault.IsUnknown] that the
	// call may have taken effect.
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
		retry := errors.Is(err, fault.ErrNotLeader) || c.idempotent && fault.IsUnknown(err) && ctx.Err() == nil
		if !retry {
			if ctx.Err() != nil && errors.Is(err, fault.ErrTimeout) {
				err = c.explainTimeout(err)
			}
			return afterTries(err, uncertain)
		}
		uncertain = uncertain || fault.IsUnknown(err)
		select {
		case <-changed:
		case <-time.After(leaderRetryInterval):
		case <-giveUp.C:
			return afterTries(noLeaderError(c.writeError(), "has accepted the request"), uncertain)
		case <-ctx.Done():
			reason := noLeaderError(c.writeError(), "has accepted the request")
			return afterTries(fmt.Errorf("%w: %s", fault.ErrTimeout, reason.Error()), uncertain)
		}
	}
}

// explainTimeout adds why writes currently fail, if that is known.
func (c leaderCall) explainTimeout(err error) error {
	if reason := c.writeError(); reason != nil {
		return fmt.Errorf("%w: %s", err, reason.Error())
	}
	return err
}

// afterTries returns the error of the last try. Unless the state machine has decided, that error does not say whether an
// earlier try took effect.
func afterTries(err error, uncertain bool) error {
	if err != nil && uncertain && !fault.IsUnknown(err) && fault.IndexOf(err) == 0 {
		return fault.Unknown(err)
	}
	return err
}

// untilSuccessor runs a call to a leader. It cancels the call some time after another node has become the leader.
func untilSuccessor(ctx context.Context, routes routeSource, leader string, call func(context.Context) error) error {
	tryCtx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		if awaitSuccessor(tryCtx, routes, leader) {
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

// awaitSuccessor waits until another node has been the leader for a moment. It returns false if ctx ends before.
func awaitSuccessor(ctx context.Context, routes routeSource, leader string) bool {
	for {
		current, changed := routes()
		if current.leader != leader && current.leader != "" {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
	return concurrent.Sleep(ctx, lateResponseWait)
}

// callRelay asks a node to relay a request to the leader that it follows. The request has the name of the call, a line
// break and the request for the leader.
const callRelay = "forward"

func relayRequest(name string, request []byte) []byte {
	return slices.Concat([]byte(name), []byte("\n"), request)
}

// handleRelay tries the leader once, and only directly, so a request is relayed at most once. The caller retries it if necessary.
func (r *router) handleRelay(ctx context.Context, b []byte) ([]byte, error) {
	name, request, _ := bytes.Cut(b, []byte("\n"))
	leader, _ := r.leadership.Leader()
	return r.send(ctx, route{leader: leader}, string(name), request)
}
