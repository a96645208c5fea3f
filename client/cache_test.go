package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// knownOf returns data of the service payments.
func knownOf(index uint64, ids ...string) *serviceData {
	var instances []*registry.Instance
	for _, id := range ids {
		instances = append(instances, &registry.Instance{Service: "payments", ID: id, Status: registry.Healthy})
	}
	return newServiceData("payments", index, instances, receivedPolicy{})
}

func TestCallersGetTheirOwnSlices(t *testing.T) {
	k := knownOf(5, "p1", "p2")
	found, err := k.discover()
	if err != nil {
		t.Fatal(err)
	}
	found[0].ID = "mine"
	k.copySnapshot().Instances[0].ID = "mine"
	again, _ := k.discover()
	for _, ids := range [][]string{idsOf(again), idsOf(k.copySnapshot().Instances)} {
		if !slices.Equal(ids, []string{"p1", "p2"}) {
			t.Errorf("the next caller got %v, want [p1 p2]", ids)
		}
	}
}

// The connection may fail between events of one index.
func TestIncompleteEventsAreDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		index := cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		var broken atomic.Bool
		told := 0
		for s, err := range watchUntilBreak(t, c, "payments") {
			if err != nil {
				continue // no node responds until the stream is open again
			}
			if told++; told == 1 {
				n.intercept(func(to http.ResponseWriter, r *http.Request) bool {
					if r.URL.Path != "/v1/watch" || broken.Swap(true) {
						return false
					}
					ghost := &registry.Instance{Service: "payments", ID: "ghost", Status: registry.Healthy}
					to.Header().Set(api.HeaderCluster, cluster.id)
					stream := json.NewEncoder(to)
					_ = stream.Encode(map[string]any{"event": api.EventHello, "data": api.Hello{Watch: "w1"}})
					_ = stream.Encode(map[string]any{"event": api.EventDelta, "data": api.Delta{
						Service: "payments", Index: index + 1, Upserted: []*registry.Instance{ghost},
					}})
					cluster.put("payments", "p2", registry.Healthy) // delivered by the next stream
					return true
				})
				continue
			}
			if ids := fmt.Sprint(idsOf(s.Instances)); ids != "[p1 p2]" || !broken.Load() {
				t.Errorf("%s; the first stream failed: %v, want [p1 p2] after a failure", ids, broken.Load())
			}
			break
		}
	})
}

// step is a random action on the cluster, a node or the client.
type step struct {
	What    string
	Service string
	ID      string
	Node    int
	Number  int
}

var happenings = []string{
	"put", "put", "put", "put", "sick", "remove", "remove", // in the registry
	"hold", "release", "drop", "break", "mend", // on a node: stop following, close connections, break streams
	"discover", "fetch", "fetch", "watch", "leave", // in the client
	"pass", "pass", "passes", // time
}

var (
	storyServices = []string{"a", "b", "c", "d"}
	storyIDs      = []string{"1", "2", "3"}
)

func steps() *rapid.Generator[[]step] {
	one := rapid.Custom(func(r *rapid.T) step {
		return step{
			What:    rapid.SampledFrom(happenings).Draw(r, "what"),
			Service: rapid.SampledFrom(storyServices).Draw(r, "service"),
			ID:      rapid.SampledFrom(storyIDs).Draw(r, "id"),
			Node:    rapid.IntRange(0, 2).Draw(r, "node"),
			Number:  rapid.IntRange(1, 5).Draw(r, "number"),
		}
	})
	return rapid.SliceOfN(one, 10, 60)
}

// observed runs steps and checks a client after each.
type observed struct {
	cluster *testCluster
	nodes   []*testNode
	c       *Client
	ctx     context.Context // of the story
	leave   map[string]context.CancelFunc
	wrong   []error
	seen    map[string]uint64
}

// do runs a step.
func (o *observed) do(s step) {
	n := o.nodes[s.Node]
	switch s.What {
	case "put":
		o.cluster.put(s.Service, s.ID, registry.Healthy)
	case "sick":
		o.cluster.put(s.Service, s.ID, registry.Unhealthy)
	case "remove":
		o.cluster.remove(s.Service, s.ID)
	case "hold":
		n.member.Pause()
	case "release":
		n.member.Resume()
	case "drop":
		n.CloseClientConnections()
	case "break":
		n.breaksAfter(s.Number)
	case "mend":
		n.breaksAfter(0)
	case "discover":
		ctx, cancel := context.WithTimeout(o.ctx, 100*time.Millisecond)
		_, _ = o.c.Discover(ctx, s.Service)
		cancel()
	case "fetch": // as after a write: the response can be ahead of the stream
		ctx, cancel := context.WithTimeout(o.ctx, 100*time.Millisecond)
		_, _ = o.c.DiscoverWith(ctx, s.Service, Linearizable())
		cancel()
	case "watch":
		if o.leave[s.Service] == nil {
			ctx, cancel := context.WithCancel(o.ctx)
			o.leave[s.Service] = cancel
			go o.watch(ctx, s.Service)
		}
	case "leave":
		if end := o.leave[s.Service]; end != nil {
			end()
			delete(o.leave, s.Service)
		}
	case "pass":
		time.Sleep(time.Duration(s.Number) * 20 * time.Millisecond)
	case "passes":
		time.Sleep(time.Duration(s.Number) * 400 * time.Millisecond)
	}
	synctest.Wait()
	o.look()
}

// watch checks that the index of a service never decreases.
func (o *observed) watch(ctx context.Context, service string) {
	last := uint64(0)
	for s, err := range o.c.Watch(ctx, service) {
		switch {
		case errors.Is(err, ErrClusterReset):
			o.wrong = append(o.wrong, fmt.Errorf("%s: unexpected ErrClusterReset", service))
		case err == nil && s.Index < last:
			o.wrong = append(o.wrong, fmt.Errorf("%s went back from %d to %d", service, last, s.Index))
		case err == nil:
			last = s.Index
		}
	}
}

// look checks that each streamed service is exactly the state at the position, and that this never decreases.
func (o *observed) look() {
	t := o.c.cache
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range storyServices {
		e := t.services[name]
		if e == nil || e.state != streamed {
			delete(o.seen, name)
			continue
		}
		if t.position.Index < o.seen[name] {
			o.wrong = append(
				o.wrong,
				fmt.Errorf("the version of %s went back to %d from %d", name, t.position.Index, o.seen[name]),
			)
		}
		o.seen[name] = t.position.Index
		if got, want := described(valuesOf(e.data.instances)), o.at(name, t.position.Index); !slices.Equal(got, want) {
			o.wrong = append(o.wrong, fmt.Errorf("%s at %d has %v, want %v", name, t.position.Index, got, want))
		}
	}
}

func described(instances []registry.Instance) []string {
	var all []string
	for _, i := range instances {
		all = append(all, fmt.Sprint(i.ID, " ", i.ModifyIndex, " ", i.Status))
	}
	return all
}

// at returns the state of a service at an index.
func (o *observed) at(service string, index uint64) []string {
	o.cluster.mu.Lock()
	defer o.cluster.mu.Unlock()
	var all []registry.Instance
	if s := o.cluster.states[index].Service(service); s != nil {
		all = valuesOf(slices.Collect(s.Instances()))
	}
	return described(all)
}

// end repairs all nodes and checks that the client reaches the newest state.
func (o *observed) end() {
	for _, n := range o.nodes {
		n.member.Resume()
		n.breaksAfter(0)
	}
	o.cluster.put("a", "end", registry.Healthy)
	for _, service := range storyServices {
		_, _ = o.c.Discover(o.ctx, service)
	}
	time.Sleep(90 * time.Second) // the maximum penalty of a node
	newest := o.cluster.leader.Node.Applied()
	o.look()
	for _, service := range storyServices {
		found, err := o.c.Discover(o.ctx, service)
		want := slices.DeleteFunc(
			o.at(service, newest),
			func(s string) bool { return s[len(s)-len("unhealthy"):] == "unhealthy" },
		)
		if !slices.Equal(described(found), want) {
			o.wrong = append(
				o.wrong,
				fmt.Errorf("%s is cached as %v (%w) at the end, want %v", service, described(found), err, want),
			)
		}
	}
}

// At every moment, the cached data of a service is exactly the state of the registry at the position of the stream.
func TestCacheIsAlwaysConsistent(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		all := steps().Draw(r, "steps")
		linger := rapid.SampledFrom([]time.Duration{200 * time.Millisecond, 5 * time.Minute}).Draw(r, "linger")
		var wrong error
		synctest.Test(t, func(t *testing.T) {
			cluster := newCluster(t, "C1")
			o := &observed{
				cluster: cluster,
				nodes:   []*testNode{startNode(t, cluster), startNode(t, cluster), startNode(t, cluster)},
				leave:   map[string]context.CancelFunc{},
				seen:    map[string]uint64{},
			}
			o.ctx = t.Context()
			o.c = newClient(t, func(c *Config) { c.Linger = linger }, o.nodes...)
			for _, s := range all {
				o.do(s)
			}
			o.end()
			for _, end := range o.leave {
				end()
			}
			synctest.Wait()
			wrong = errors.Join(o.wrong...)
		})
		if wrong != nil {
			r.Fatal(wrong)
		}
	})
}
