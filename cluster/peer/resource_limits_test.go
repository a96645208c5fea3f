package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

func TestLimitEndsTheOldestUseOfTheHostThatUsesMost(t *testing.T) {
	t.Parallel()
	l := NewLimit(4)
	var ended []string
	take := func(address string) *use { return l.take(address, 1, func() { ended = append(ended, address) }) }
	uses := []*use{take("a:1"), take("b:1"), take("b:2"), take("b:3")}
	l.keep(uses[1], 4)
	uses = append(uses, take("c:1"), take("b:4"))
	if want := []string{"b:2", "b:3"}; !slices.Equal(ended, want) {
		t.Errorf("%v were ended, want %v", ended, want)
	}
	for _, u := range slices.Concat(uses, uses) {
		l.release(u)
	}
	if l.used != 0 || l.kept != 0 || len(l.byHost) != 0 {
		t.Errorf("used %d, kept %d, by host %v, want nothing", l.used, l.kept, l.byHost)
	}
}

// limitedPair runs a test with a callee that has 12 MiB for calls. Its call "wait" ends with the test.
func limitedPair(t *testing.T, isMember bool, test func(*testing.T, *peerPair)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		pair := newPeerPair(t, "c", "c", map[string]Handler{
			"wait": func(ctx context.Context, _ []byte) ([]byte, error) { <-ctx.Done(); return nil, nil },
			"echo": func(_ context.Context, b []byte) ([]byte, error) { return b, nil },
		})
		defer pair.end(t)
		pair.callee.config.IsMember = func(Process) bool { return isMember }
		if _, err := pair.call(t, "echo", nil); err != nil {
			t.Fatal(err)
		}
		test(t, pair)
	})
}

// startUnfinished starts a call whose request never comes. The channel gets the error.
func (k *peerPair) startUnfinished(t *testing.T, size int64) <-chan error {
	body, rest := io.Pipe()
	context.AfterFunc(t.Context(), func() { _ = rest.Close() })
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+here.HostPort+pathPrefix+"echo", body)
	r.ContentLength = size
	result := make(chan error, 1)
	go func() {
		response, err := k.caller.client.Do(r)
		if err == nil {
			body, _ := io.ReadAll(response.Body)
			err = errors.Join(decodeError(body), response.Body.Close())
		}
		result <- err
	}()
	synctest.Wait()
	return result
}

func requireRefusal(t *testing.T, err error, limit string) {
	t.Helper()
	if !errors.Is(err, fault.ErrOverloaded) || fault.IsUnknown(err) || !strings.Contains(err.Error(), limit) {
		t.Errorf("error %v, want ErrOverloaded with a known outcome that names the %s", err, limit)
	}
}

func TestUnfinishedCallsMakeRoomForOthers(t *testing.T) {
	t.Parallel()
	limitedPair(t, true, func(t *testing.T, pair *peerPair) {
		oldest := pair.startUnfinished(t, maxRequest-callOverhead)
		pair.startUnfinished(t, maxRequest-callOverhead)
		pair.startUnfinished(t, maxRequest-callOverhead)
		if _, err := pair.call(t, "echo", nil); err != nil {
			t.Errorf("a small call: %v", err)
		}
		requireRefusal(t, <-oldest, "limit=peer_call_memory")
		if got := pair.callee.CallMemory.Refusals.Load(); got != 1 {
			t.Errorf("%d refusals, want 1", got)
		}
	})
}

func TestLargeCallsLeaveRoomForSmallOnes(t *testing.T) {
	t.Parallel()
	limitedPair(t, true, func(t *testing.T, pair *peerPair) {
		go pair.call(t, "wait", make([]byte, maxRequest)) //nolint:errcheck // ends with the port
		synctest.Wait()
		_, err := pair.call(t, "echo", make([]byte, maxRequest))
		requireRefusal(t, err, "limit=peer_call_memory")
		if _, err := pair.call(t, "echo", make([]byte, smallRequest)); err != nil {
			t.Errorf("a small call: %v", err)
		}
	})
}

func TestSlowCallerHasADeadline(t *testing.T) {
	t.Parallel()
	limitedPair(t, true, func(t *testing.T, pair *peerPair) {
		start := time.Now()
		select {
		case err := <-pair.startUnfinished(t, 10):
			requireRefusal(t, err, "limit=peer_call_time")
		case <-time.After(time.Minute):
		}
		if took := time.Since(start); took != requestTimeout || pair.callee.SlowCalls.Load() != 1 {
			t.Errorf("%d refusals after %s, want 1 after %s", pair.callee.SlowCalls.Load(), took, requestTimeout)
		}
	})
}

func TestCallsOfForeignNodesAreEndedAlsoWhileTheyAreHandled(t *testing.T) {
	t.Parallel()
	limitedPair(t, false, func(t *testing.T, pair *peerPair) {
		errs := make(chan error, 3)
		for range cap(errs) {
			go func() {
				_, err := pair.call(t, "wait", make([]byte, maxRequest))
				errs <- err
			}()
			synctest.Wait()
		}
		if len(errs) == 0 || !errors.Is(<-errs, ErrNoResponse) {
			t.Error("no call has ended with ErrNoResponse, want that the connection is closed")
		}
	})
}

func TestIdleConnectionsAreClosedButNotThoseOfMembers(t *testing.T) {
	t.Parallel()
	limitedPair(t, true, func(t *testing.T, pair *peerPair) {
		running := pair.startUnfinished(t, 10)
		var idle []net.Conn
		for range maxUnusedConnections + 1 {
			idle = append(idle, dial(t, pair.callee.config.Network, here.HostPort))
			synctest.Wait()
		}
		start := time.Now()
		requireClosed(t, idle[0])
		if got := pair.callee.Connections.Refusals.Load(); got != 1 || time.Since(start) > 0 || len(running) > 0 {
			t.Errorf("%d connections were closed after %s, and %d calls ended, want 1 immediately and no call",
				got, time.Since(start), len(running))
		}
	})
}
