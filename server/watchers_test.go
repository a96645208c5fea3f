package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
)

// drain deregisters an instance of the service payments and waits for its watches.
func (n *testNode) drain(id string, timeout time.Duration) (r api.DeregisterResponse, took time.Duration) {
	n.t.Helper()
	url := "http://" + n.HTTPAddr() + api.PathInstance("payments", id) + "?drain=" + timeout.String()
	request, err := nethttp.NewRequestWithContext(n.t.Context(), nethttp.MethodDelete, url, nil)
	if err != nil {
		n.t.Fatal(err)
	}
	start := time.Now()
	response, err := n.network.client.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	body, err := io.ReadAll(response.Body)
	took = time.Since(start)
	_ = response.Body.Close()
	if err != nil || response.StatusCode != nethttp.StatusOK || json.Unmarshal(body, &r) != nil ||
		r.DrainResult == nil {
		n.t.Fatalf("the response is %s %s: %v, want 200 with the result of a drain", response.Status, body, err)
	}
	return r, took
}

// startWatchers starts acknowledging watches of payments, named w0 and so on, on all nodes.
func startWatchers(t *testing.T, nodes []*testNode, count int) (*testutil.Watchers, []*testutil.Watcher) {
	t.Helper()
	all := testutil.NewWatchers(t)
	all.Client = nodes[0].network.client
	watchers := make([]*testutil.Watcher, count)
	for i := range watchers {
		watchers[i] = all.Start("http://"+nodes[i%len(nodes)].HTTPAddr(), "payments", fmt.Sprint("w", i), 0)
	}
	testutil.Eventually(t, testTimeout, func() error {
		for _, w := range watchers {
			if w.Acknowledged() == 0 {
				return fmt.Errorf("%s has acknowledged nothing", w.Name)
			}
		}
		return nil
	})
	return all, watchers
}

func wantDrained(t *testing.T, got api.DeregisterResponse, confirmed int, unconfirmed ...string) {
	t.Helper()
	want := &api.DrainResult{Confirmed: confirmed, Unconfirmed: append([]string{}, unconfirmed...)}
	if diff := cmp.Diff(want, got.DrainResult); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

func TestDrainWaitsForAllWatchesInTheCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for i := range 5 {
			nodes[i%3].register(fmt.Sprint("p", i))
		}
		_, watchers := startWatchers(t, nodes, 200)
		for i := range 4 {
			response, took := nodes[i%3].drain(fmt.Sprint("p", i), 30*time.Second)
			for _, w := range watchers {
				if w.Received() < response.Index {
					t.Errorf("the drain has ended, but %s has received only index %d of %d", w.Name, w.Received(),
						response.Index)
				}
			}
			wantDrained(t, response, 200)
			t.Logf("the drain took %s", took.Round(100*time.Microsecond))
		}
		watchers[17].Freeze()
		response, took := nodes[0].drain("p4", 5*time.Second)
		wantDrained(t, response, 199, "w17")
		if took < 5*time.Second {
			t.Errorf("the drain ended after %s, want at least 5s", took)
		}
	})
}

func TestDrainFindsClientOnAnotherNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		nodes[0].register("p0")
		nodes[0].register("p1")
		all, watchers := startWatchers(t, nodes, 3)
		watchers[1].Stop()
		index := nodes[2].machine.Catalog().State().Index()
		var moving sync.WaitGroup
		moving.Go(func() {
			if err := nodes[2].machine.WaitForIndex(t.Context(), index+1); err != nil {
				t.Error(err)
			}
			all.Start("http://"+nodes[2].HTTPAddr(), "payments", "w1", watchers[1].Acknowledged())
		})
		response, _ := nodes[0].drain("p0", 30*time.Second)
		moving.Wait()
		wantDrained(t, response, 3)
		watchers[2].Stop()
		response, _ = nodes[1].drain("p1", time.Second)
		wantDrained(t, response, 2, "w2")
	})
}

func TestDrainEndsWhenTheNodeStops(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		nodes[0].register("p0")
		_, watchers := startWatchers(t, nodes, 3)
		for _, w := range watchers {
			w.Freeze()
		}
		_, followers := leaderOf(t, nodes)
		index := followers[0].machine.Catalog().State().Index()
		var stopping sync.WaitGroup
		stopping.Go(func() {
			if err := followers[0].machine.WaitForIndex(t.Context(), index+1); err != nil {
				t.Error(err)
			}
			if err := followers[0].Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
		response, took := followers[0].drain("p0", time.Minute)
		stopping.Wait()
		if response.Index <= index || len(response.Unconfirmed) == 0 || took > testTimeout {
			t.Errorf("after %s: %+v, want a new index and unconfirmed watches before the timeout", took, response)
		}
	})
}

func TestCallsAndWatchersOfAllNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		nodes[0].register("p1")
		startWatchers(t, nodes[:2], 2)
		for i, n := range nodes[:2] {
			c, err := apiclient.NewWith(apiclient.Options{
				Addresses: []string{n.HTTPAddr()}, Transport: network.client.Transport,
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(c.Close)
			report := api.CallReport{
				From: "web", To: "payments", Period: registry.Duration(time.Minute), Count: 2, Failed: uint64(i),
			}
			if _, err := apiclient.Do(t.Context(), c, apiclient.ReportCalls(report)); err != nil {
				t.Fatal(err)
			}
		}
		missing := []string{nodes[2].conf.ID}
		nodes[2].stop()
		want := api.WatcherList{MissingNodes: missing, Watchers: []api.WatcherCount{
			{Name: "w0", Count: 1, Node: nodes[0].conf.ID}, {Name: "w1", Count: 1, Node: nodes[1].conf.ID},
		}}
		testutil.Eventually(t, testTimeout, func() error {
			got, _ := nodes[0].node.Calls(t.Context(), node.Caller{}, "", callreport.Window)
			if len(got.Calls) != 1 || got.Calls[0].FailedRatio != 0.25 || !cmp.Equal(got.MissingNodes, missing) {
				return fmt.Errorf("the calls are %+v", got)
			}
			watchers, _ := nodes[0].node.Watchers(t.Context(), node.Caller{}, "payments")
			if diff := cmp.Diff(want, watchers); diff != "" {
				return fmt.Errorf("watchers (-want +got):\n%s", diff)
			}
			return nil
		})
	})
}

func TestCallsAboutOneNodeAreRelayed(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		ctx, caller := t.Context(), node.Caller{}
		nodes := network.startCluster()
		owner, other := nodes[0], nodes[1].node
		opened, err := owner.node.Watch(ctx, caller, node.WatchRequest{All: true, Ack: "w"})
		if err != nil {
			t.Fatal(err)
		}
		defer opened.Close()
		var hello api.Hello
		_ = opened.Run(ctx, func(events ...watch.Event) error {
			return errors.Join(io.EOF, json.Unmarshal(events[0].Data, &hello))
		}, func() {})
		want := func(what string, got, want error) {
			t.Helper()
			if !errors.Is(got, want) {
				t.Errorf("%s: %v, want %v", what, got, want)
			}
		}
		want("acknowledge", other.Acknowledge(ctx, caller, hello.Watch, 0), nil)
		want("acknowledge too much", other.Acknowledge(ctx, caller, hello.Watch, 1000), fault.ErrConflict)
		want("end", other.EndWatch(ctx, caller, hello.Watch), nil)
		want("end again", other.EndWatch(ctx, caller, hello.Watch), api.ErrWatchNotFound)
		want("watch of no member", other.EndWatch(ctx, caller, hello.Watch+"X"), api.ErrWatchNotFound)

		for _, name := range []string{"n1", owner.member.RaftID()} {
			if self, err := other.SelfOf(ctx, caller, name); err != nil || self.ID != "n1" {
				t.Errorf("%s is %q, error %v; want n1", name, self.ID, err)
			}
		}
		_, err = other.Diagnose(ctx, caller, "n4")
		want("diagnose no member", err, fault.ErrNodeNotFound)
		owner.stop()
		want("acknowledge to a stopped node", other.Acknowledge(ctx, caller, hello.Watch, 0), fault.ErrTimeout)
	})
}

func TestDrainStopsWaitingForADeadNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := leaderOf(t, network.startCluster())
		for _, id := range []string{"early", "late", "restarted"} {
			leader.register(id)
		}
		dead, alive := followers[0], followers[1]
		dead.stop()
		time.Sleep(45 * time.Second)
		response, _ := leader.drain("early", time.Second)
		wantDrained(t, response, 0, "node:"+dead.conf.ID)

		time.Sleep(20 * time.Second)
		response, took := alive.drain("late", 10*time.Second)
		wantDrained(t, response, 0)
		if took > time.Second {
			t.Errorf("the drain took %s, want less than a second", took)
		}

		// A process can't know whom its predecessor has heard from.
		alive.stop()
		alive.mustStart()
		time.Sleep(35 * time.Second)
		response, _ = leader.drain("restarted", time.Second)
		wantDrained(t, response, 0, "node:"+dead.conf.ID)
	})
}

// A node that follows the leader keeps its watches, however long another node can't reach it.
func TestDrainWaitsForANodeThatOnlyTheLeaderReaches(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := leaderOf(t, network.startCluster())
		leader.register("p1")
		defer network.Cut(followers[0].host, followers[1].host)()
		defer network.Cut(followers[1].host, followers[0].host)()
		time.Sleep(80 * time.Second)
		response, _ := followers[0].drain("p1", time.Second)
		wantDrained(t, response, 0, "node:"+followers[1].conf.ID)
	})
}
