package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// probes returns how often clients have checked their streams at a node.
func probes(n *testNode) int {
	return len(slices.DeleteFunc(n.requests(), func(r string) bool { return !strings.Contains(r, "filter=port") }))
}

// freeze makes a node silent, like SIGSTOP. Its connections stay open.
func (n *testNode) freeze() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen.Store(true)
	n.before = unresponsive
}

// stallStream makes the open streams of a node silent. The node still responds, and new streams work.
func (n *testNode) stallStream() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen.Store(true)
	n.before = func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == api.PathWatch {
			n.frozen.Store(false)
		}
		return false
	}
}

// awaitInstances calls Revalidate like a caller whose calls fail, until Discover returns the instances with these IDs.
// It returns how long that took.
func awaitInstances(t *testing.T, c *Client, ids ...string) time.Duration {
	start := time.Now()
	for time.Since(start) < time.Minute {
		if found, _ := c.Discover(t.Context(), "payments"); slices.Equal(idsOf(found), ids) {
			break
		}
		c.Revalidate("payments")
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(start)
}

func TestFailedCallsMoveAStalledStream(t *testing.T) {
	faults := map[string]func(*testNode){
		"frozen node":     (*testNode).freeze,
		"isolated node":   func(n *testNode) { n.member.Pause() },
		"dead connection": (*testNode).stallStream,
	}
	for name, fail := range faults {
		for _, want := range [][]string{{"new"}, {}} {
			synctest.Test(t, func(t *testing.T) {
				cluster := newCluster(t, "C1")
				cluster.put("payments", "old", registry.Healthy)
				c := newClient(t, func(c *Config) { c.InOrder = true },
					startNode(t, cluster), startNode(t, cluster), startNode(t, cluster))
				awaitInstances(t, c, "old")
				time.Sleep(time.Second)

				fail(cluster.nodes[0])
				for _, id := range want {
					cluster.put("payments", id, registry.Healthy)
				}
				cluster.remove("payments", "old")
				if took := awaitInstances(t, c, want...); took > 2100*time.Millisecond {
					t.Errorf("%s: the client has %v after %s, want at most 2 s", name, want, took)
				}
			})
		}
	}
}

func TestFailedCallsMoveTheStreamBehindALoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "old", registry.Healthy)
		first, second := startNode(t, cluster), startNode(t, cluster)
		var upstream atomic.Pointer[testNode]
		upstream.Store(first)
		balancer := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			upstream.Load().ServeHTTP(w, r)
		}))
		t.Cleanup(balancer.Close)
		c := newClient(t, func(c *Config) { c.Addrs = []string{balancer.URL} })
		awaitInstances(t, c, "old")

		_, _ = c.Discover(t.Context(), "absent")
		go func() { // Its failures must not keep the client from checking the other service.
			for concurrent.Sleep(t.Context(), time.Millisecond) {
				c.Revalidate("absent")
			}
		}()
		time.Sleep(1900 * time.Millisecond)

		first.freeze()
		upstream.Store(second)
		cluster.put("payments", "new", registry.Healthy)
		if took := awaitInstances(t, c, "new", "old"); took > 2*time.Second {
			t.Errorf("the client has the new instance after %s, want at most 2 s", took)
		}
	})
}

// startTCPBalancer returns the URL of a load balancer that binds each new connection to the node in upstream.
func startTCPBalancer(t *testing.T, upstream *atomic.Pointer[testNode]) string {
	type nodeKey struct{}
	server := &http.Server{
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, nodeKey{}, upstream.Load())
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Context().Value(nodeKey{}).(*testNode).ServeHTTP(w, r)
		}),
	}
	listener := network.Listen()
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

// withTCPBalancer runs a test with a client that reaches two nodes only through a TCP load balancer. Its connections
// lead to the first node, and so do new ones until the test calls markDown.
func withTCPBalancer(t *testing.T, test func(t *testing.T, cluster *testCluster, c *Client, markDown func())) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "old", registry.Healthy)
		first, second := startNode(t, cluster), startNode(t, cluster)
		_ = first.Listener.Close()
		_ = second.Listener.Close()
		var upstream atomic.Pointer[testNode]
		upstream.Store(first)
		address := startTCPBalancer(t, &upstream)
		c := newClient(t, func(c *Config) { c.Addrs = []string{address} })
		awaitInstances(t, c, "old")
		time.Sleep(2 * time.Second)
		test(t, cluster, c, func() { upstream.Store(second) })
	})
}

func TestStreamLeavesANodeBehindATCPLoadBalancer(t *testing.T) {
	faults := map[string]func(*testNode){
		"frozen node":   (*testNode).freeze,
		"isolated node": func(n *testNode) { n.member.Pause() },
	}
	for name, fail := range faults {
		withTCPBalancer(t, func(t *testing.T, cluster *testCluster, c *Client, markDown func()) {
			fail(cluster.nodes[0])
			time.AfterFunc(2*time.Second, markDown) // The first checks reach the same node again.
			cluster.put("payments", "new", registry.Healthy)
			if took := awaitInstances(t, c, "new", "old"); took > 6*time.Second {
				t.Errorf("%s: the client has the new instance after %s, want at most 6 s", name, took)
			}
		})
	}
}

func TestWritesLeaveANodeWithoutALeaderBehindATCPLoadBalancer(t *testing.T) {
	withTCPBalancer(t, func(t *testing.T, cluster *testCluster, c *Client, markDown func()) {
		mustRegister(t, c, payments("p1"))
		isolated := cluster.nodes[0]
		isolated.mu.Lock()
		// Unlike intercept, this keeps the connections.
		isolated.before = func(w http.ResponseWriter, r *http.Request) bool {
			w.Header().Set(api.HeaderCluster, "C1")
			return refuse(w, r)
		}
		isolated.mu.Unlock()
		markDown()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := c.Register(ctx, payments("p2")); err != nil {
			t.Error(err)
		}
	})
}

func TestRevalidationIsFreeAtRestAndBoundedDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		watched, other := startNode(t, cluster), startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.InOrder = true }, watched, other)
		discoverForAMinute := func() {
			for range 600 {
				_, _ = c.Discover(t.Context(), "payments")
				cluster.put("orders", "o1", registry.Healthy) // The index of the nodes moves ahead of the stream.
				time.Sleep(100 * time.Millisecond)
			}
		}
		if discoverForAMinute(); probes(watched) > 0 {
			t.Errorf("%d probes while calls work, want none", probes(watched))
		}
		cluster.put("payments", "p1", registry.Unhealthy)
		discoverForAMinute()
		cluster.remove("payments", "p1")
		discoverForAMinute()
		if n := probes(watched); n < 110 || n > 121 || len(streams(watched)) != 1 || len(other.requests()) > 0 {
			t.Errorf("%d probes in two minutes, %d streams, and the requests %v to the other node; "+
				"want a probe each second, one stream, and none", n, len(streams(watched)), other.requests())
		}
	})
}

// Without a leader, all nodes fail the probe, and none would serve the stream better.
func TestStreamStaysWhileAllNodesAreStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		first, second := startNode(t, cluster), startNode(t, cluster)
		c := newClient(t, nil, first, second)
		awaitInstances(t, c, "p1")
		first.member.Pause()
		second.member.Pause()
		awaitInstances(t, c, "never")
		if n := probes(first); n > 20 {
			t.Errorf("%d requests to a node in a minute, want a backoff", n)
		}
		first.member.Resume()
		second.member.Resume()
		awaitInstances(t, c, "never")
		if n := len(streams(first)) + len(streams(second)); n != 1 {
			t.Errorf("%d streams, want one", n)
		}
	})
}

// doubtCounter is a source that counts the calls of Revalidate.
type doubtCounter struct {
	lb.Source
	doubts atomic.Int64
}

func (d *doubtCounter) Revalidate(string) { d.doubts.Add(1) }

// In a rolling update, the stream should move before the last instance that the client knows has stopped.
func TestFirstUnreachableInstanceStartsARevalidation(t *testing.T) {
	for name, newCaller := range callers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, stopped := newCluster(t, "C1"), startInstance(t)
			cluster.write(operation.Register{Instance: instanceAt("stopped", stopped)})
			cluster.write(operation.Register{Instance: instanceAt("running", startInstance(t))})
			kill(stopped)
			source := &doubtCounter{Source: newClient(t, nil, startNode(t, cluster))}
			call := newCaller(t, source)
			testutil.Eventually(t, 20*time.Second, func() error {
				if err := call(); err != nil {
					t.Errorf("a call has failed: %v", err)
				}
				if source.doubts.Load() == 0 {
					return errors.New("the source was not asked to revalidate")
				}
				return nil
			})
		})
	}
}
