package node_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// The tests of package http cover the methods of a single node. Those here need several nodes, or no front end.

type cluster struct {
	*memlog.Log
	leader, follower *memlog.Member
}

func newCluster(t *testing.T) cluster {
	log := memlog.New("c1")
	t.Cleanup(log.Close)
	return cluster{log, log.Join("n1", ""), log.Join("n2", "")}
}

const ttl = 3 * time.Second

func registration(id string) operation.Operation {
	i := registry.Instance{
		Service: "web", ID: id, Address: "127.0.0.1", Port: 80, Lease: &registry.Lease{TTL: registry.Duration(ttl)},
	}
	return operation.Register{Instance: i}
}

func write(t *testing.T, m *memlog.Member, drain time.Duration, ops ...operation.Operation) node.WriteResult {
	t.Helper()
	result, err := m.Node.Write(t.Context(), node.Caller{}, node.WriteRequest{Operations: ops, Drain: drain})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func read(t *testing.T, m *memlog.Member, c node.Consistency) node.View {
	t.Helper()
	view, err := m.Node.Read(t.Context(), node.Caller{}, c)
	if err != nil {
		t.Fatal(err)
	}
	return view
}

func TestReadsOfAFollowerThatIsBehind(t *testing.T) {
	for _, consistency := range []node.Consistency{{Linearizable: true}, {MinIndex: 1, Wait: time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			c.follower.Pause()
			write(t, c.leader, 0, registration("a"))
			time.Sleep(time.Second)
			if view := read(t, c.follower, node.Consistency{}); len(slices.Collect(view.Services())) != 0 ||
				view.Age != time.Second {
				t.Errorf("a local read has %d services and the age %s, want 0 and 1s",
					len(slices.Collect(view.Services())), view.Age)
			}
			time.AfterFunc(time.Second, c.follower.Resume)
			if view := read(t, c.follower, consistency); len(slices.Collect(view.Services())) != 1 {
				t.Errorf("a read with %+v has %d services, want 1", consistency, len(slices.Collect(view.Services())))
			}
		})
	}
}

func TestFollowerThatIsBehindLogsAChangeOfAccessRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, log := newCluster(t), new(testutil.LogBuffer)
		behind := c.Join("n3", "", func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		allow := func(m *memlog.Member, caller string) {
			change := fsm.PolicyChange{
				Policy: registry.Policy{Service: "web", Access: &registry.Access{Allow: []string{caller}}},
			}
			if _, _, err := m.Node.ChangePolicy(t.Context(), node.Caller{}, change, 0); err != nil {
				t.Fatal(err)
			}
		}
		allow(c.leader, "*")
		behind.Pause()
		allow(c.leader, "shop")
		time.AfterFunc(time.Second, behind.Resume)
		allow(behind, "*")
		allow(behind, "*")
		if n := strings.Count(log.String(), "access rules changed"); n != 1 {
			t.Errorf("got %d lines about the change, want 1:\n%s", n, log)
		}
	})
}

func TestMaintenanceOfAHostIsLogged(t *testing.T) {
	log := new(testutil.LogBuffer)
	m := newCluster(t).Join("n3", "", func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	for _, enabled := range []bool{true, true, false} {
		maintenance := registry.Maintenance{Enabled: enabled}
		if _, err := m.Node.SetHostMaintenance(t.Context(), node.Caller{}, "127.0.0.7", maintenance, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"host=127.0.0.7 enabled=true", "host=127.0.0.7 enabled=false"} {
		if n := strings.Count(log.String(), want); n != 1 {
			t.Errorf("got %d lines with %q, want 1:\n%s", n, want, log)
		}
	}
}

func TestViewHasNoLaterTransitions(t *testing.T) {
	c := newCluster(t)
	write(t, c.leader, 0, registration("a"))
	view := read(t, c.leader, node.Consistency{})
	write(t, c.leader, 0, operation.Deregister{Service: "web", ID: "a"})
	got, err := view.Transitions(history.Query{Service: "web", ID: "a"})
	all, _ := view.Transitions(history.Query{})
	if err != nil || len(got.Transitions) != 1 || len(all.Transitions) != 1 {
		t.Errorf("got %+v and %+v, %v, want only the registration", got, all, err)
	}
}

func TestWriteAppliesDefaults(t *testing.T) {
	c := newCluster(t)
	requested := registry.Instance{Service: "web", Address: "LOCALHOST", Port: 80, Tags: []string{"a", "a"}}
	i := write(t, c.follower, 0, operation.Register{Instance: requested}).Results[0].Instance
	if i.ID != "localhost:80" || i.Weight != registry.DefaultWeight || !slices.Equal(i.Tags, []string{"a"}) {
		t.Errorf("got %+v, want the id localhost:80, the default weight, and the tag a once", i)
	}

	long := registry.Report{Status: registry.Unhealthy, Output: strings.Repeat("x", registry.MaxOutputBytes+1)}
	i = write(t, c.follower, 0, operation.ReportHealth{Service: "web", ID: i.ID, Report: long}).Results[0].Instance
	if got := len(i.Reported.Output); got == 0 || got > registry.MaxOutputBytes {
		t.Errorf("the output has %d bytes, want 1 to %d", got, registry.MaxOutputBytes)
	}
}

func TestInvalidWritesDoNotReachTheLog(t *testing.T) {
	c := newCluster(t)
	a, b := registration("a"), registration("b")
	for name, request := range map[string]node.WriteRequest{
		"no operation":        {},
		"invalid operation":   {Operations: []operation.Operation{a, registration("a b")}},
		"same instance twice": {Operations: []operation.Operation{a, a}},
		"same default id":     {Operations: []operation.Operation{registration(""), registration("127.0.0.1:80")}},
		"long key": {
			Operations: []operation.Operation{a}, Key: strings.Repeat("k", api.MaxIdempotencyKey+1),
		},
		"long drain":       {Operations: []operation.Operation{a}, Drain: api.MaxDrain + 1},
		"drain of a batch": {Operations: []operation.Operation{a, b}, Drain: time.Second},
	} {
		if _, err := c.follower.Node.Write(t.Context(), node.Caller{}, request); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("%s: got %v, want an invalid request", name, err)
		}
	}
	invalidOps := []operation.Operation{operation.ExpireLease{}}
	if _, err := c.leader.Node.Decide(t.Context(), 1, invalidOps); !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("a decision without an instance: got %v, want an invalid request", err)
	}
	if index := c.leader.Node.Applied(); index != 0 {
		t.Errorf("the log has %d entries, want none", index)
	}
}

func TestWriteNamesTheFirstInvalidOperation(t *testing.T) {
	c := newCluster(t)
	c.leader.Machine.Stop(node.ErrShuttingDown) // The caller must not retry an invalid write on another node.
	request := node.WriteRequest{Operations: []operation.Operation{operation.Register{}, operation.Register{}}}
	_, err := c.leader.Node.Write(t.Context(), node.Caller{}, request)
	if failed, ok := errors.AsType[*operation.Error](err); !ok || failed.Position != 0 {
		t.Errorf("got %v, want an error of operation 0", err)
	}
}

func TestLeaseLastsWhileHeartbeatsArriveAtAnyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		write(t, c.follower, 0, registration("a"))
		for _, leader := range []*memlog.Member{c.leader, c.follower, c.leader} {
			time.Sleep(ttl - time.Second)
			c.SetLeader(leader)
			if err := c.follower.Node.HeartbeatOne(t.Context(), node.Caller{},
				api.Heartbeat{Service: "web", ID: "a"}); err != nil {
				t.Fatal(err)
			}
		}
		last := time.Now()
		view, err := c.follower.Node.Wait(t.Context(), node.Caller{}, node.Consistency{},
			node.Poll{After: 1, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		if i, _ := view.Instance("web", "a"); !i.Expired || time.Since(last) < ttl {
			t.Errorf("expired = %t after %s without a heartbeat, want the expiry after %s", i.Expired,
				time.Since(last), ttl)
		}
	})
}

func TestDrainWaitsForAWatchOnAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		w, err := c.follower.Node.Watch(t.Context(), node.Caller{},
			node.WatchRequest{All: true, Ack: "gateway"})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		if got := write(t, c.leader, time.Second, registration("a")).Drain.Unconfirmed; !slices.Equal(got,
			[]string{"gateway"}) {
			t.Errorf("unconfirmed: %q, want gateway", got)
		}
	})
}

func TestWatchAndLongPollCloseTheirSubscriptions(t *testing.T) {
	c := newCluster(t)
	w, err := c.leader.Node.Watch(t.Context(), node.Caller{}, node.WatchRequest{All: true})
	if err != nil {
		t.Fatal(err)
	}
	w.Close()
	poll := c.leader.Machine.Catalog().SubscribeAll()
	if err := node.WaitFor(t.Context(), poll, func() bool { return true }); err != nil {
		t.Fatal(err)
	}
	write(t, c.leader, 0, registration("a"))
	if len(w.Subscription().C()) > 0 || len(poll.C()) > 0 {
		t.Error("a subscription was notified, want all closed")
	}
}
