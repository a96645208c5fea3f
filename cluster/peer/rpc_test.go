package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

func TestCallReturnsTheResponseOrTheError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newPeerPair(t, "A", "A", map[string]Handler{
			"double": func(_ context.Context, b []byte) ([]byte, error) { return append(b, b...), nil },
			"lead": func(context.Context, []byte) ([]byte, error) {
				return nil, fmt.Errorf("wrapped: %w", fault.ErrNotLeader)
			},
			"fail":   func(context.Context, []byte) ([]byte, error) { return nil, errors.New("the disk is full") },
			"large":  func(context.Context, []byte) ([]byte, error) { return make([]byte, 2*maxRequest), nil },
			"larger": func(context.Context, []byte) ([]byte, error) { return make([]byte, maxResponse+1), nil },
		})
		defer k.end(t)
		if response, err := k.call(t, "double", []byte("ab")); err != nil || string(response) != "abab" {
			t.Errorf("got %q, %v, want abab", response, err)
		}
		if response, err := k.call(t, "double", nil); err != nil || len(response) != 0 {
			t.Errorf("an empty request: %q, %v, want an empty response", response, err)
		}
		if response, err := k.call(t, "large", nil); err != nil || len(response) != 2*maxRequest {
			t.Errorf("a large response: %d bytes, %v, want %d", len(response), err, 2*maxRequest)
		}
		if _, err := k.call(t, "lead", nil); !errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("a node that is not the leader: %v", err)
		}
		for name, message := range map[string]string{
			"fail": "the disk is full", "larger": "exceeds the limit", "no such": "unknown peer RPC",
		} {
			_, err := k.call(t, name, nil)
			nothingDone := errors.Is(err, fault.ErrNotLeader) || errors.Is(err, ErrUnreachable)
			if err == nil || !strings.Contains(err.Error(), message) || nothingDone {
				t.Errorf("%s: %v, want %q", name, err, message)
			}
			if errors.Is(err, ErrNoResponse) != (name == "larger") { // After ErrNoResponse the outcome is unknown.
				t.Errorf("%s: errors.Is(%v, ErrNoResponse) is wrong", name, err)
			}
		}
	})
}

func TestTooLargeRequestIsNotSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		k := newPeerPair(t, "A", "A", map[string]Handler{"count": func(context.Context, []byte) ([]byte, error) {
			calls++
			return nil, nil
		}})
		defer k.end(t)
		if _, err := k.call(t, "count", make([]byte, maxRequest)); err != nil {
			t.Errorf("the largest request: %v", err)
		}
		if _, err := k.call(t, "count", make([]byte, maxRequest+1)); err == nil || calls != 1 {
			t.Errorf("a larger request: %v, %d calls, want an error and 1 call", err, calls)
		}
	})
}

func TestCallWithoutAConnectionIsUnreachable(t *testing.T) {
	t.Parallel()
	for name, network := range map[string]Network{
		"refused":        newPipeNetwork(),
		"no response":    unresponsiveNetwork{newPipeNetwork()},
		"no certificate": failingNetwork{newPipeNetwork(), errors.New("no certificate")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := openPortOn(t, network, "there:1", "A")
				defer p.Close()
				began := time.Now()
				if _, err := p.Call(t.Context(), here, "nop", nil); !errors.Is(err, ErrUnreachable) {
					t.Errorf("got %v, want ErrUnreachable", err)
				}
				if took := time.Since(began); took > dialTimeout {
					t.Errorf("it took %v, want at most %v", took, dialTimeout)
				}
			})
		})
	}
}

type failingNetwork struct {
	*pipeNetwork
	err error
}

func (f failingNetwork) Dial(context.Context, string) (net.Conn, error) { return nil, f.err }

func TestInterruptedCallMayHaveBeenHandled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var k *peerPair
		k = newPeerPair(t, "A", "A", map[string]Handler{"cut": func(context.Context, []byte) ([]byte, error) {
			k.callee.Close()
			synctest.Wait() // Other goroutines close the connections.
			return nil, nil
		}})
		_, err := k.call(t, "cut", nil)
		if err == nil || errors.Is(err, ErrUnreachable) || errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("got %v, want an error with an unknown outcome", err)
		}
		k.end(t)
	})
}

func TestCallEndsWithItsContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		seen := make(chan struct{})
		k := newPeerPair(t, "A", "A", map[string]Handler{"wait": func(ctx context.Context, _ []byte) ([]byte, error) {
			<-ctx.Done()
			close(seen)
			return nil, ctx.Err()
		}})
		defer k.end(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := k.caller.Call(ctx, here, "wait", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		<-seen // The context of the handler ends too.
	})
}

func TestCallLocalNeedsNoConnection(t *testing.T) {
	t.Parallel()
	p := openPortOn(t, unresponsiveNetwork{newPipeNetwork()}, "here:1", "A")
	defer p.Close()
	p.Handle("echo", func(_ context.Context, request []byte) ([]byte, error) { return request, nil })
	if response, err := p.CallLocal(t.Context(), "echo", []byte("hello")); err != nil || string(response) != "hello" {
		t.Errorf("the response is %q (%v), want hello", response, err)
	}
	if _, err := p.CallLocal(t.Context(), "unknown", nil); err == nil {
		t.Error("a call without a handler succeeded, want an error")
	}
}

func TestCallsFromAnotherClusterAreRejected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, caller, callee string
		refused              bool
	}{
		{"same cluster", "A", "A", false},
		{"another cluster", "A", "B", true},
		{"a new node calls a member", "", "B", false},
		{"a member calls a new node", "A", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				nop := func(context.Context, []byte) ([]byte, error) { return nil, nil }
				k := newPeerPair(t, c.caller, c.callee, map[string]Handler{"nop": nop})
				defer k.end(t)
				if _, err := k.call(t, "nop", nil); (err != nil) != c.refused {
					t.Errorf("got %v, want a refusal: %t", err, c.refused)
				}
			})
		})
	}
}

func TestCallReachesOnlyTheIntendedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		k := newPeerPair(t, "A", "A", map[string]Handler{"count": func(context.Context, []byte) ([]byte, error) {
			calls++
			return nil, nil
		}})
		defer k.end(t)
		for raftID, reached := range map[string]bool{"v": true, "": true, "previous": false} {
			before := calls
			_, err := k.caller.Call(t.Context(), Address{RaftID: raftID, HostPort: "here:1"}, "count", nil)
			if (err == nil) != reached || (calls > before) != reached {
				t.Errorf("a call to %q: %v, want it handled: %t", raftID, err, reached)
			}
			if !reached && !errors.Is(err, fault.ErrNotLeader) {
				t.Errorf("the error does not mean that nothing was done: %v", err)
			}
		}
	})
}

func TestCallsDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		free := make(chan struct{})
		k := newPeerPair(t, "A", "A", map[string]Handler{
			"wait": func(context.Context, []byte) ([]byte, error) { <-free; return nil, nil },
			"free": func(context.Context, []byte) ([]byte, error) { close(free); return nil, nil },
		})
		defer k.end(t)
		waited := make(chan error, 1)
		go func() {
			_, err := k.call(t, "wait", nil)
			waited <- err
		}()
		synctest.Wait()
		if _, err := k.call(t, "free", bytes.Repeat([]byte("x"), 1<<20)); err != nil {
			t.Error(err)
		}
		if err := <-waited; err != nil {
			t.Error(err)
		}
	})
}

func TestCloseFinishesCallsInProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		started, running := make(chan struct{}), 0
		k := newPeerPair(t, "A", "A", map[string]Handler{
			"slow": func(context.Context, []byte) ([]byte, error) {
				close(started)
				time.Sleep(stopTimeout / 2)
				return []byte("done"), nil
			},
			"stuck": func(ctx context.Context, _ []byte) ([]byte, error) {
				running++
				defer func() { running-- }()
				<-ctx.Done()
				time.Sleep(time.Second)
				return nil, ctx.Err()
			},
		})
		type result struct {
			response []byte
			err      error
		}
		slow, stuck := make(chan result, 1), make(chan result, 1)
		go func() { a, err := k.call(t, "slow", nil); slow <- result{a, err} }()
		go func() { a, err := k.call(t, "stuck", nil); stuck <- result{a, err} }()
		<-started
		synctest.Wait()

		stopping := make(chan error, 1)
		go func() { stopping <- k.callee.StopServing(context.Background()) }()
		synctest.Wait()
		if _, err := k.call(t, "slow", nil); !errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("a call during the stop: %v, want ErrNotLeader", err)
		}
		if r := <-slow; r.err != nil || string(r.response) != "done" {
			t.Errorf("a call in progress: %q, %v, want done", r.response, r.err)
		}
		if r := <-stuck; r.err == nil {
			t.Error("a blocked call returned no error")
		}
		if err := <-stopping; err != nil {
			t.Error(err)
		}
		if running != 0 {
			t.Error("a handler runs after the stop")
		}
		if response, err := k.call(t, "slow", nil); err == nil {
			t.Errorf("a call after the stop: %q, want an error", response)
		}
		k.end(t)
	})
}

// The name of a node still resolves to its old address, at which another node runs now.
func TestNameIsResolvedAgainAfterAnotherNodeHasResponded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		foreignNode, network := openTestPort(t, "B")
		caller := openPortOn(t, network, "there:1", "A")
		go foreignNode.Serve() //nolint:errcheck // ends with the port
		defer (&peerPair{caller, foreignNode}).end(t)
		if _, err := caller.Call(t.Context(), here, "ping", nil); !errors.Is(err, ErrRefused) {
			t.Fatalf("the other cluster responds with %v, want ErrRefused", err)
		}

		callee := openPortOn(t, network, here.HostPort, "A")
		callee.Handle("ping", func(context.Context, []byte) ([]byte, error) { return nil, nil })
		go callee.Serve() //nolint:errcheck // ends with the port
		defer (&peerPair{caller, callee}).end(t)
		synctest.Wait()
		if _, err := caller.Call(t.Context(), here, "ping", nil); err != nil {
			t.Errorf("after the name has changed: %v, want a response", err)
		}
	})
}
