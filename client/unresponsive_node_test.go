package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// unresponsive accepts a request and never responds.
func unresponsive(_ http.ResponseWriter, r *http.Request) bool {
	peekBody(r) // Otherwise the server does not notice that the client has gone.
	<-r.Context().Done()
	return true
}

func delayed(d time.Duration) func(http.ResponseWriter, *http.Request) bool {
	return func(_ http.ResponseWriter, r *http.Request) bool {
		peekBody(r)
		return !concurrent.Sleep(r.Context(), d)
	}
}

// firstSnapshot returns an error unless a watch, as the mesh uses it, begins with one instance.
func firstSnapshot(ctx context.Context, c *Client) error {
	for s, err := range c.Watch(ctx, "payments") {
		if err == nil && len(s.Instances) != 1 {
			return fmt.Errorf("%d instances", len(s.Instances))
		}
		return errors.Join(err, ctx.Err())
	}
	return ctx.Err()
}

// everyCall has the calls of a client that has registered the instance p1 of payments.
var everyCall = map[string]func(context.Context, *Client, *Registration) error{
	"Register": func(ctx context.Context, c *Client, _ *Registration) error {
		r, err := c.Register(ctx, payments("p2"))
		if err == nil && !r.Status().Created {
			return errors.New("it was applied twice")
		}
		return err
	},
	"Report": func(ctx context.Context, _ *Client, r *Registration) error {
		return r.Report(ctx, registry.Unhealthy, "")
	},
	"Close": func(ctx context.Context, _ *Client, r *Registration) error { return r.Close(ctx) },
	"Drain": func(ctx context.Context, _ *Client, r *Registration) error { return r.Drain(ctx) },
	"Watch": func(ctx context.Context, c *Client, _ *Registration) error { return firstSnapshot(ctx, c) },
	"Discover": func(ctx context.Context, c *Client, _ *Registration) error {
		_, err := c.Discover(ctx, "payments")
		return err
	},
	"Linearizable": func(ctx context.Context, c *Client, _ *Registration) error {
		_, err := c.DiscoverWith(ctx, "payments", Linearizable())
		return err
	},
}

// withThreeNodes runs a test in virtual time with a client that asks the nodes in order, and has registered p1.
func withThreeNodes(t *testing.T, test func(t *testing.T, cluster *testCluster, c *Client, r *Registration)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		c := newClient(t, func(c *Config) { c.InOrder, c.Timeout = true, 0 },
			startNode(t, cluster), startNode(t, cluster), startNode(t, cluster))
		r := mustRegister(t, c, payments("p1"))
		time.Sleep(time.Second)
		test(t, cluster, c, r)
	})
}

func TestEveryCallSkipsUnresponsiveNodes(t *testing.T) {
	for name, call := range everyCall {
		for _, deadline := range []time.Duration{time.Second, 3 * time.Second, 0} {
			withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, r *Registration) {
				cluster.nodes[0].intercept(unresponsive)
				cluster.nodes[1].intercept(unresponsive)
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(5*time.Second, cancel)
				if deadline > 0 {
					ctx, cancel = context.WithTimeout(ctx, deadline)
				}
				defer cancel()
				if err := call(ctx, c, r); err != nil {
					t.Errorf("%s with the deadline %s: %v, want success at the third node", name, deadline, err)
				}
			})
		}
	}
}

func TestEveryCallCompletesInASlowCluster(t *testing.T) {
	for name, call := range everyCall {
		withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, r *Registration) {
			for _, n := range cluster.nodes {
				n.intercept(delayed(2500 * time.Millisecond))
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if err := call(ctx, c, r); err != nil {
				t.Errorf("%s: %v, want success if each node needs 2.5 of 3 s", name, err)
			}
		})
	}
}

func TestHeartbeatsSkipUnresponsiveNodesWithinTheTTL(t *testing.T) {
	withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, _ *Registration) {
		const ttl = 2 * time.Second
		r := mustRegister(t, c, payments("p2"), WithTTL(ttl))
		cluster.nodes[0].intercept(unresponsive)
		cluster.nodes[1].intercept(unresponsive)
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			if gap := time.Since(r.Status().LastHeartbeat); gap > ttl*3/4 {
				t.Fatalf("no heartbeat for %s, want at most %s", gap, ttl*3/4)
			}
		}
	})
}

// A node waits for an election before it responds.
func TestCloseReportsNoLeader(t *testing.T) {
	withThreeNodes(t, func(t *testing.T, cluster *testCluster, _ *Client, r *Registration) {
		for _, n := range cluster.nodes {
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				return delayed(7*time.Second)(w, r) || refuse(w, r)
			})
		}
		if err := r.Close(t.Context()); !errors.Is(err, ErrNoLeader) {
			t.Errorf("got %v, want %v", err, ErrNoLeader)
		}
	})
}

func TestWatchUsesTheCacheFileWithinASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, file := newCluster(t, "C1"), filepath.Join(t.TempDir(), "cache")
		cluster.put("payments", "p1", registry.Healthy)
		keep(t, startNode(t, cluster), file)
		startNode(t, cluster).intercept(unresponsive)
		cluster.nodes[0].intercept(unresponsive)
		var log levels
		c := newClient(t, func(c *Config) {
			c.CacheFile, c.Logger = file, slog.New(slog.NewTextHandler(&log, nil))
		}, cluster.nodes...)
		began := time.Now()
		if err := firstSnapshot(limited(t), c); err != nil || time.Since(began) > time.Second {
			t.Errorf("got %v after %s, want the instance of the file within a second", err, time.Since(began))
		}
		synctest.Wait() // Readers do not wait for the log.
		log.want(t, "WARN")
	})
}

func TestMembersAreLearnedAtTheFirstUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		configured, _ := startNode(t, cluster), startNode(t, cluster)
		c := newClient(t, nil, configured)
		for range 2 {
			time.Sleep(time.Second)
			if _, err := c.DiscoverWith(t.Context(), "payments"); err != nil {
				t.Fatalf("got %v, want a response from any member", err)
			}
			synctest.Wait()
			configured.intercept(down)
		}
	})
}

// levels records the levels of the log messages about the cache.
type levels struct {
	mu   sync.Mutex
	seen []string
}

func (l *levels) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if strings.Contains(string(line), `msg="cache`) {
		l.seen = append(l.seen, strings.TrimPrefix(strings.Fields(string(line))[1], "level="))
	}
	return len(line), nil
}

func (l *levels) want(t *testing.T, want ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.seen, want) {
		t.Errorf("the log has the levels %v, want %v", l.seen, want)
	}
}

func TestOldCacheIsLoggedOnce(t *testing.T) {
	for name, fail := range map[string]func(*testNode){
		"down":    func(n *testNode) { n.intercept(down) },
		"frozen":  func(n *testNode) { n.frozen.Store(true) },
		"cut off": func(n *testNode) { n.member.Pause() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := newCluster(t, "C1")
				cluster.put("payments", "p1", registry.Healthy)
				n := startNode(t, cluster)
				var log levels
				c := newClient(t, func(c *Config) {
					c.Linger, c.Logger = time.Hour, slog.New(slog.NewTextHandler(&log, nil))
				}, n)
				if err := firstSnapshot(limited(t), c); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				log.want(t)
				fail(n)
				time.Sleep(30 * time.Second)
				log.want(t, "WARN")
				time.Sleep(5 * time.Minute)
				n.frozen.Store(false)
				n.member.Resume()
				n.intercept(nil)
				time.Sleep(time.Minute)
				log.want(t, "WARN", "INFO")
			})
		})
	}
}

// TestWatchShowsOwnWritesWhileItsStreamIsSlow: the cache has the service from an earlier stream.
func TestWatchShowsOwnWritesWhileItsStreamIsSlow(t *testing.T) {
	withThreeNodes(t, func(t *testing.T, cluster *testCluster, _ *Client, _ *Registration) {
		c := newClient(t, func(c *Config) { c.Linger = time.Second }, cluster.nodes...)
		_, _ = c.Discover(t.Context(), "payments")
		time.Sleep(time.Minute)
		for _, n := range cluster.nodes {
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				return r.URL.Path == "/v1/watch" && delayed(1500*time.Millisecond)(w, r)
			})
		}
		mustRegister(t, c, payments("p2"))
		for s, err := range c.Watch(limited(t), "payments") {
			if err != nil || len(s.Instances) != 2 {
				t.Errorf("got %v, %v, want p1 and p2", idsOf(s.Instances), err)
			}
			break
		}
	})
}

func TestSlowClusterGetsNoAdditionalTries(t *testing.T) {
	withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, _ *Registration) {
		var reads atomic.Int64
		for _, n := range cluster.nodes {
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == "/v1/services/payments" {
					reads.Add(1)
				}
				return delayed(400*time.Millisecond)(w, r)
			})
		}
		for range 50 {
			if _, err := c.DiscoverWith(t.Context(), "payments"); err != nil {
				t.Fatal(err)
			}
		}
		if n := reads.Load(); n < 50 || n > 55 {
			t.Errorf("50 reads made %d requests, want 50 to 55", n)
		}
	})
}
