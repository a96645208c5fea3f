package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// peerPair is a pair of nodes without sockets.
type peerPair struct {
	caller, callee *peers
	port           *peerPort
}

func newPeerPair(t *testing.T, callerCluster, calleeCluster string, handlers map[string]Handler) *peerPair {
	t.Helper()
	p, _ := openTestPort(t, calleeCluster)
	pair := &peerPair{
		caller: newPeers(p.connections, "caller", func() string { return callerCluster }, p.log),
		callee: newPeers(p.connections, p.raftID, p.clusterID, p.log),
		port:   p,
	}
	maps.Copy(pair.callee.handlers, handlers)
	go pair.callee.serve(p.rpc) //nolint:errcheck // ends with the port
	return pair
}

func (k *peerPair) end(t *testing.T) {
	t.Helper()
	if err := errors.Join(k.caller.close(t.Context()), k.callee.close(t.Context())); err != nil {
		t.Error(err)
	}
	k.port.close()
}

func (k *peerPair) call(t *testing.T, name string, request []byte) ([]byte, error) {
	t.Helper()
	return k.caller.call(t.Context(), "here:1", name, request)
}

func TestCallReturnsTheAnswerOrTheError(t *testing.T) {
	// Not parallel: with the race detector, large copies pause the process, and leaders of other tests lose their lease.
	synctest.Test(t, func(t *testing.T) {
		k := newPeerPair(t, "A", "A", map[string]Handler{
			"double": func(_ context.Context, b []byte) ([]byte, error) { return append(b, b...), nil },
			"lead":   func(context.Context, []byte) ([]byte, error) { return nil, fmt.Errorf("wrapped: %w", ErrNotLeader) },
			"fail":   func(context.Context, []byte) ([]byte, error) { return nil, errors.New("the disk is full") },
			"large":  func(context.Context, []byte) ([]byte, error) { return make([]byte, 2*maxPeerRequest), nil },
			"larger": func(context.Context, []byte) ([]byte, error) { return make([]byte, maxPeerAnswer+1), nil },
		})
		defer k.end(t)
		if answer, err := k.call(t, "double", []byte("ab")); err != nil || string(answer) != "abab" {
			t.Errorf("%q, %v", answer, err)
		}
		if answer, err := k.call(t, "double", nil); err != nil || len(answer) != 0 {
			t.Errorf("an empty request: %q, %v", answer, err)
		}
		if answer, err := k.call(t, "large", nil); err != nil || len(answer) != 2*maxPeerRequest {
			t.Errorf("a large answer: %d bytes, %v", len(answer), err)
		}
		if _, err := k.call(t, "lead", nil); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a node that is not the leader: %v", err)
		}
		for name, message := range map[string]string{
			"fail": "the disk is full", "larger": "more than", "no such": "no such call between nodes",
		} {
			_, err := k.call(t, name, nil)
			nothingDone := errors.Is(err, ErrNotLeader) || errors.Is(err, ErrUnreachable)
			if err == nil || !strings.Contains(err.Error(), message) || nothingDone {
				t.Errorf("%s: %v", name, err)
			}
			if errors.Is(err, ErrNoAnswer) != (name == "larger") { // After ErrNoAnswer the outcome is unknown.
				t.Errorf("%s: errors.Is(%v, ErrNoAnswer) is wrong", name, err)
			}
		}
	})
}

func TestTooLargeRequestIsNotSent(t *testing.T) {
	// Not parallel: with the race detector, large copies pause the process, and leaders of other tests lose their lease.
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		k := newPeerPair(t, "A", "A", map[string]Handler{"count": func(context.Context, []byte) ([]byte, error) {
			calls++
			return nil, nil
		}})
		defer k.end(t)
		if _, err := k.call(t, "count", make([]byte, maxPeerRequest)); err != nil {
			t.Errorf("the largest request: %v", err)
		}
		if _, err := k.call(t, "count", make([]byte, maxPeerRequest+1)); err == nil || calls != 1 {
			t.Errorf("a larger request: %v, %d calls", err, calls)
		}
	})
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
					t.Errorf("%v", err)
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
			_, err := k.caller.call(t.Context(), Server{RaftID: raftID, PeerAddr: "here:1"}.String(), "count", nil)
			if (err == nil) != reached || (calls > before) != reached {
				t.Errorf("a call to %q: %v", raftID, err)
			}
			if !reached && !errors.Is(err, ErrNotLeader) {
				t.Errorf("the error does not mean that nothing was done: %v", err)
			}
		}
	})
}

func TestCallWithoutAConnectionIsUnreachable(t *testing.T) {
	t.Parallel()
	for name, network := range map[string]Network{
		"refused":        newPipeNetwork(),
		"no answer":      unresponsiveNetwork{},
		"no certificate": failingNetwork{errors.New("no certificate")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPeers(network, "caller", func() string { return "A" }, new(logRecorder).log())
				began := time.Now()
				if _, err := p.call(t.Context(), "here:1", "nop", nil); !errors.Is(err, ErrUnreachable) {
					t.Errorf("%v", err)
				}
				if took := time.Since(began); took > dialTimeout {
					t.Errorf("it took %v", took)
				}
			})
		})
	}
}

type failingNetwork struct{ err error }

func (f failingNetwork) Listen(context.Context, string) (net.Listener, error) { return nil, f.err }

func (f failingNetwork) Dial(context.Context, string) (net.Conn, error) { return nil, f.err }

func TestInterruptedCallMayHaveBeenHandled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var k *peerPair
		k = newPeerPair(t, "A", "A", map[string]Handler{"cut": func(context.Context, []byte) ([]byte, error) {
			k.port.close()
			return nil, nil
		}})
		_, err := k.call(t, "cut", nil)
		if err == nil || errors.Is(err, ErrUnreachable) || errors.Is(err, ErrNotLeader) {
			t.Errorf("%v", err)
		}
		k.end(t)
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
				time.Sleep(closeTimeout / 2)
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
			answer []byte
			err    error
		}
		slow, stuck := make(chan result, 1), make(chan result, 1)
		go func() { a, err := k.call(t, "slow", nil); slow <- result{a, err} }()
		go func() { a, err := k.call(t, "stuck", nil); stuck <- result{a, err} }()
		<-started
		synctest.Wait()

		stopping := make(chan error, 1)
		go func() { stopping <- k.callee.close(context.Background()) }()
		synctest.Wait()
		if _, err := k.call(t, "slow", nil); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a call during the stop: %v", err)
		}
		if r := <-slow; r.err != nil || string(r.answer) != "done" {
			t.Errorf("a call in progress: %q, %v", r.answer, r.err)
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
		if answer, err := k.call(t, "slow", nil); err == nil {
			t.Errorf("a call after the stop: %q", answer)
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
		if _, err := k.caller.call(ctx, "here:1", "wait", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		<-seen // The context of the handler ends too.
	})
}

func TestStream(t *testing.T) {
	whole := bytes.Repeat([]byte("0123456789abcdef"), maxPeerRequest/8)
	failure := errors.New("failure")
	n := newTestNode(t, "n1").open()
	n.HandleStream("whole", func(_ context.Context, request []byte, to io.Writer) error {
		_, err := io.Copy(to, io.MultiReader(bytes.NewReader(request), bytes.NewReader(whole)))
		return err
	})
	n.HandleStream("half", func(_ context.Context, _ []byte, to io.Writer) error {
		_, err := to.Write(whole[:len(whole)/2])
		return errors.Join(err, failure)
	})
	n.HandleStream("none", func(context.Context, []byte, io.Writer) error { return failure })
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	n.waitForCluster()

	read := func(name string) ([]byte, error) {
		from, err := n.Stream(testContext(t), n.RaftID(), name, []byte("request: "))
		if err != nil {
			return nil, err
		}
		got, err := io.ReadAll(from)
		return got, errors.Join(err, from.Close())
	}
	if got, err := read("whole"); err != nil || !bytes.Equal(got, append([]byte("request: "), whole...)) {
		t.Errorf("%d of %d bytes, %v", len(got), len(whole), err)
	}
	if got, err := read("half"); err == nil {
		t.Errorf("an interrupted stream ended without an error after %d bytes", len(got))
	}
	if _, err := read("none"); err == nil || !bytes.Contains([]byte(err.Error()), []byte(failure.Error())) {
		t.Errorf("a stream without data: %v", err)
	}
	if _, err := read("unknown"); err == nil {
		t.Error("an unknown stream has no error")
	}
}
