package peer

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/fault"
)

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
			_, err := k.caller.Call(t.Context(), Address{raftID, "here:1"}, "count", nil)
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
			answer []byte
			err    error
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
		if r := <-slow; r.err != nil || string(r.answer) != "done" {
			t.Errorf("a call in progress: %q, %v, want done", r.answer, r.err)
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
			t.Errorf("a call after the stop: %q, want an error", answer)
		}
		k.end(t)
	})
}
