package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

// After a restore from older data, the cluster is behind the index that the client has seen. The client must not wait
// for it.
func TestWatchAfterRestoreFromOlderData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("C1")
		w.put("a", "a1", registry.Healthy)
		w.put("b", "b1", registry.Healthy)
		for range 5 {
			w.put("b", "b2", registry.Healthy)
		}
		nodes := []*node{startNode(t, w), startNode(t, w)}
		c := newClient(t, nil, nodes...)
		if _, err := c.Discover(limited(t), "a"); err != nil {
			t.Fatal(err)
		}
		snapshots, fresh := 0, false
		for s, err := range c.Watch(limited(t), "b") {
			switch {
			case errors.Is(err, ErrNewHistory):
				fresh = true
			case err == nil:
				if snapshots++; snapshots == 1 {
					w.rewind(4)
					w.remove("b", "b2")
					for _, n := range nodes {
						n.CloseClientConnections()
					}
				}
			}
			if fresh && err == nil && slices.Equal(idsOf(s.Instances), []string{"b1"}) {
				break
			}
		}
		if !fresh || snapshots < 2 {
			t.Errorf("new history: %v, after %d snapshots, want a new history and at least 2", fresh, snapshots)
		}
	})
}

func TestWatchWaitsForNodesThatAreBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("C1")
		w.put("a", "a1", registry.Healthy)
		ahead, lagging := startNode(t, w), startNode(t, w)
		lagging.hold(true)
		c := newClient(t, func(c *Config) { c.InOrder = true }, ahead, lagging)
		w.put("a", "a2", registry.Healthy)
		told := 0
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // the penalty of a failed node lasts up to a minute
		defer cancel()
		for _, err := range c.Watch(ctx, "a") {
			if errors.Is(err, ErrNewHistory) {
				t.Fatal("unexpected ErrNewHistory")
			}
			if told++; told == 1 {
				ahead.answers(refuse)
				time.AfterFunc(15*time.Second, func() { ahead.answers(nil) })
				time.AfterFunc(time.Second, func() { w.put("a", "a3", registry.Healthy) })
			}
			if found, _ := c.Discover(t.Context(), "a"); len(found) == 3 {
				return
			}
		}
		t.Error("the watch ended before a3 was seen")
	})
}

// After a restore from older data, the client accepts lower indexes and requires no higher ones.
func TestStreamResetLowersTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("C1")
		restored := w.put("payments", "p1", registry.Healthy)
		for range 5 {
			w.put("payments", "p2", registry.Healthy)
		}
		n := startNode(t, w)
		c := newClient(t, nil, n)
		told, fresh := 0, false
		for s, err := range c.Watch(limited(t), "payments") {
			if errors.Is(err, ErrNewHistory) {
				fresh = true
			}
			if err != nil {
				continue // no node answers for a moment
			}
			if told++; told > 1 {
				if ids := idsOf(s.Instances); !fresh || !slices.Equal(ids, []string{"p1"}) {
					t.Errorf("%v; new history: %v, want a new history and its snapshot", ids, fresh)
				}
				break
			}
			w.rewind(5)
			n.answers(func(to http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path != "/v1/watch" {
					return false
				}
				stream := json.NewEncoder(to)
				_ = stream.Encode(map[string]any{"event": api.EventHello, "data": api.Hello{Watch: "w1"}})
				_ = stream.Encode(map[string]any{"event": api.EventReset, "data": api.Bookmark{Index: restored}})
				_ = stream.Encode(map[string]any{"event": api.EventSnapshot, "id": restored, "data": api.DiscoverResponse{
					Service: "payments", Index: restored, Instances: []*registry.Instance{{Service: "payments", ID: "p1", Status: registry.Healthy}},
				}})
				_ = http.NewResponseController(to).Flush()
				<-r.Context().Done()
				return true
			})
		}
		if told != 2 {
			t.Errorf("%d elements, want 2", told)
		}
		if found, err := c.DiscoverWith(limited(t), "payments"); err != nil || len(found) != 1 {
			t.Errorf("a node is asked: %v, %v, want one instance", found, err)
		}
	})
}

// Reads move to another cluster after 3 s, writes after 30 s. If the own cluster accepts a write in between, reads return.
func TestReadsReturnToTheClusterOfTheWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newWorld("C1"), newWorld("C2")
		one.put("payments", "p1", registry.Healthy)
		one.put("payments", "p2", registry.Healthy)
		two.put("payments", "q1", registry.Healthy)
		own, other := startNode(t, one), startNode(t, two)
		c := newClient(t, func(c *Config) { c.InOrder = true }, own, other)
		var seen []string
		for s, err := range c.Watch(limited(t), "payments") {
			if err != nil {
				continue
			}
			ids := fmt.Sprint(idsOf(s.Instances))
			if len(seen) > 0 && seen[len(seen)-1] == ids {
				continue
			}
			seen = append(seen, ids)
			switch len(seen) {
			case 1:
				own.answers(refuse)
			case 2:
				own.answers(nil)
				if _, err := api.Retry(t.Context(), c.calls, api.Deregister("payments", "p2", 0)); err != nil {
					t.Error(err)
				}
				if found, err := c.Discover(limited(t), "payments"); !slices.Equal(idsOf(found), []string{"p1"}) {
					t.Errorf("Discover returns %v, %v after the write", idsOf(found), err)
				}
				two.put("orders", "o1", registry.Healthy) // The other cluster sends a bookmark.
			}
			if len(seen) == 3 {
				break
			}
		}
		if want := []string{"[p1 p2]", "[q1]", "[p1]"}; !slices.Equal(seen, want) {
			t.Errorf("snapshots %v, want %v", seen, want)
		}
	})
}

// The first node was cut off from its cluster. It keeps the stream open, and says that its state is old.
func TestWatchLeavesNodeWithAnOldState(t *testing.T) {
	cutOff := func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has(api.ParamMaxStale) {
			problem(w, api.CodeTooStale)
			return true
		}
		if r.URL.Path != api.PathWatch {
			return false
		}
		age := registry.Duration(0)
		for {
			id := uint64(2)
			data, _ := json.Marshal(api.Bookmark{Index: id, Age: &age})
			_ = json.NewEncoder(w).Encode(api.Event{Event: api.EventBookmark, ID: &id, Data: data})
			_ = http.NewResponseController(w).Flush()
			select {
			case <-time.After(15 * time.Second):
				age += registry.Duration(15 * time.Second)
			case <-r.Context().Done():
				return true
			}
		}
	}
	watches := func(n *node) (count int) {
		for _, request := range n.requests() {
			if strings.HasPrefix(request, "GET "+api.PathWatch+"?") {
				count++
			}
		}
		return count
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("C1")
		w.put("payments", "p1", registry.Healthy)
		first, second := startNode(t, w), startNode(t, w)
		first.answers(cutOff)
		second.answers(cutOff)
		c := newClient(t, func(c *Config) { c.InOrder, c.Linger = true, time.Hour }, first, second)
		if _, err := c.Discover(t.Context(), "payments"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		if count := watches(first) + watches(second); count != 1 {
			t.Errorf("the client has opened %d streams, although all nodes have an old state", count)
		}
		second.answers(nil)
		w.put("payments", "p2", registry.Healthy)
		time.Sleep(20 * time.Second)
		if found, err := c.Discover(t.Context(), "payments"); err != nil || len(found) != 2 {
			t.Errorf("the client knows %v, %v, want two instances", found, err)
		}
	})
}

// A process that was stopped with SIGSTOP keeps its connections open.
func TestWatchLeavesFrozenNodeWithin20Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("C1")
		w.put("payments", "p1", registry.Healthy)
		first, second := startNode(t, w), startNode(t, w)
		c := newClient(t, func(c *Config) { c.InOrder = true }, first, second)
		ctx := limited(t)
		var froze time.Time
		for s, err := range c.Watch(t.Context(), "payments") {
			if err != nil {
				t.Fatal(err)
			}
			if len(s.Instances) == 2 {
				break
			}
			first.hold(true) // it sends no more events
			w.put("payments", "p2", registry.Healthy)
			froze = time.Now()
		}
		if took := time.Since(froze); took > 21*time.Second || ctx.Err() == nil && took < time.Second {
			t.Errorf("p2 was seen after %s, want 1 to 21 s", took)
		}
	})
}
