package node_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/node/watch"
)

func newSecureCluster(t *testing.T, ofFollower ...func(*node.Config)) cluster {
	log := memlog.New("c1")
	t.Cleanup(log.Close)
	secure := func(c *node.Config) { c.Access = &node.Access{} }
	return cluster{log, log.Join("n1", "", secure), log.Join("n2", "", append(ofFollower, secure)...)}
}

// newToken creates a token for the service web.
func (c cluster) newToken(t *testing.T, name string) auth.Secret {
	t.Helper()
	secret := auth.NewSecret()
	token := &auth.Token{Name: name, Hash: secret.Hash(), Permissions: auth.Permissions{Write: auth.Patterns{"web"}}}
	if _, err := c.leader.Propose(t.Context(), fsm.CreateToken(token)); err != nil {
		t.Fatal(err)
	}
	return secret
}

func authenticate(t *testing.T, m *memlog.Member, secret auth.Secret) (node.Caller, error) {
	return m.Node.Authenticate(t.Context(), node.Caller{}, node.Credentials{Token: secret}, false)
}

func callerAt(t *testing.T, m *memlog.Member, secret auth.Secret) node.Caller {
	t.Helper()
	caller, err := authenticate(t, m, secret)
	if err != nil {
		t.Fatal(err)
	}
	return caller
}

// countingLog counts the requests for a read index.
type countingLog struct {
	node.Log
	rounds *atomic.Int64
}

func (l countingLog) ReadIndex(ctx context.Context) (uint64, error) {
	l.rounds.Add(1)
	return l.Log.ReadIndex(ctx)
}

func TestNodeCatchesUpBeforeItRefusesAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rounds atomic.Int64
		var log bytes.Buffer
		c := newSecureCluster(t, func(c *node.Config) {
			c.Log, c.Logger = countingLog{c.Log, &rounds}, slog.New(slog.NewTextHandler(&log, nil))
		})
		var flood sync.WaitGroup
		for n := range 2000 { // for 2 s
			flood.Go(func() {
				time.Sleep(time.Duration(n) * time.Millisecond)
				if _, err := authenticate(t, c.follower, auth.NewSecret()); !errors.Is(err, api.ErrUnauthorized) {
					t.Errorf("a wrong token: %v, want ErrUnauthorized", err)
				}
			})
		}
		time.Sleep(time.Second)
		c.follower.Pause()
		time.AfterFunc(300*time.Millisecond, c.follower.Resume)
		callerAt(t, c.follower, c.newToken(t, "web"))
		flood.Wait()
		if n, lines := rounds.Load(), strings.Count(log.String(), "access denied"); n > 41 || lines < 30 || lines > 32 {
			t.Errorf("2,000 wrong tokens in 2 s have caused %d rounds and %d lines, want 20 rounds a second and "+
				"about 31 lines", n, lines)
		}

		c.follower.Pause()
		if _, err := authenticate(t, c.follower, c.newToken(t, "web")); !errors.Is(err, fault.ErrTimeout) {
			t.Errorf("a node that stays behind: %v, want ErrTimeout, so that the client asks another", err)
		}
	})
}

func TestTokensWithoutALeader(t *testing.T) {
	c := newSecureCluster(t)
	secret := c.newToken(t, "web")
	c.follower.Pause()
	c.SetLeader(nil)
	if _, err := c.follower.Node.Read(t.Context(), callerAt(t, c.follower, secret), node.Consistency{}); err != nil {
		t.Errorf("a read with a valid token: %v", err)
	}
	if _, err := authenticate(t, c.follower, auth.NewSecret()); !errors.Is(err, api.ErrUnauthorized) {
		t.Errorf("a wrong token: %v, want ErrUnauthorized", err)
	}
}

func TestNodeThatIsBehindRelaysNothingForARevokedToken(t *testing.T) {
	for name, change := range map[string]func(*node.Node, context.Context, node.Caller) error{
		"write": func(n *node.Node, ctx context.Context, caller node.Caller) error {
			_, err := n.Write(ctx, caller, node.WriteRequest{Operations: []operation.Operation{registration("a")}})
			return err
		},
		"heartbeat": func(n *node.Node, ctx context.Context, caller node.Caller) error {
			return n.HeartbeatOne(ctx, caller, api.Heartbeat{Service: "web", ID: "a"})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newSecureCluster(t)
			secret := c.newToken(t, "web")
			c.follower.Pause()
			if _, err := c.leader.Propose(t.Context(), fsm.RevokeToken(new(secret.Hash()).ID())); err != nil {
				t.Fatal(err)
			}
			time.Sleep(1001 * time.Millisecond)
			time.AfterFunc(time.Second, c.follower.Resume)
			if err := change(c.follower.Node, t.Context(), callerAt(t, c.follower, secret)); !errors.Is(err,
				api.ErrUnauthorized) {
				t.Errorf("a %s: %v, want ErrUnauthorized", name, err)
			}
		})
	}
}

// openWatch opens an acknowledging watch with the name "shop" on the follower, and returns its id.
func (c cluster) openWatch(t *testing.T, secret auth.Secret) (id string, lose func()) {
	t.Helper()
	request := node.WatchRequest{Services: []string{"web"}, Ack: "shop"}
	w, err := c.follower.Node.Watch(t.Context(), callerAt(t, c.follower, secret), request)
	if err != nil {
		t.Fatal(err)
	}
	hello := make(chan string, 1)
	go w.Run(t.Context(), func(events ...watch.Event) error { //nolint:errcheck // ends with the test
		if events[0].Kind == api.EventHello {
			hello <- strings.Split(string(events[0].Data), `"`)[3]
		}
		return nil
	}, func() {})
	synctest.Wait()
	return <-hello, w.Close
}

func TestOnlyItsOwnerAcknowledgesAWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecureCluster(t)
		id, _ := c.openWatch(t, c.newToken(t, "shop"))
		other, successor := c.newToken(t, "other"), c.newToken(t, "shop")
		for _, m := range []*memlog.Member{c.leader, c.follower} {
			caller := callerAt(t, m, other)
			for _, err := range []error{
				m.Node.Acknowledge(t.Context(), caller, id, 1), m.Node.EndWatch(t.Context(), caller, id),
			} {
				if !errors.Is(err, api.ErrForbidden) {
					t.Errorf("another token at %s: %v, want ErrForbidden", m.RaftID(), err)
				}
			}
			if err := m.Node.Acknowledge(t.Context(), callerAt(t, m, successor), id, 1); err != nil {
				t.Errorf("a token with the same name at %s: %v", m.RaftID(), err)
			}
		}
	})
}

func TestAnotherClientCannotEndALostWatchByItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecureCluster(t)
		_, lose := c.openWatch(t, c.newToken(t, "shop"))
		lose()
		secret := c.newToken(t, "other")
		id, _ := c.openWatch(t, secret)
		other := callerAt(t, c.leader, secret)
		if err := c.leader.Node.EndWatch(t.Context(), other, id); err != nil {
			t.Fatal(err)
		}
		request := node.WriteRequest{Operations: []operation.Operation{registration("a")}, Drain: time.Second}
		result, err := c.leader.Node.Write(t.Context(), other, request)
		if err != nil || !slices.Equal(result.Drain.Unconfirmed, []string{"shop"}) {
			t.Errorf("the drain has the result %+v, %v, want that shop has not confirmed", result.Drain, err)
		}
	})
}

// A front end that forgets to authenticate gets nothing.
func TestZeroCallerHasNoPermissions(t *testing.T) {
	c := newSecureCluster(t)
	request := node.WriteRequest{Operations: []operation.Operation{registration("a")}}
	if _, err := c.leader.Node.Write(t.Context(), callerAt(t, c.leader, c.newToken(t, "web")), request); err != nil {
		t.Fatal(err)
	}
	view := read(t, c.leader, node.Consistency{})
	_, readErr := view.Service("web")
	_, writeErr := c.leader.Node.Write(t.Context(), node.Caller{}, request)
	if !errors.Is(readErr, api.ErrUnauthorized) || !errors.Is(writeErr, api.ErrUnauthorized) ||
		len(slices.Collect(view.Services())) > 0 {
		t.Errorf("got %v and %v, want ErrUnauthorized and no services", readErr, writeErr)
	}
}
