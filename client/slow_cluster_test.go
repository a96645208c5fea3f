package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// requestsOfClients returns how many requests 20 clients send in a minute, if each response is delayed. They keep a
// registration, report its health, and discover its service in the cache and at a node. The delay begins before their
// start, or when they are running.
func requestsOfClients(t *testing.T, delay, ttl time.Duration, coldStart bool) (requests int64) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		var measuring atomic.Bool
		var counted atomic.Int64
		for range 3 {
			startNode(t, cluster).intercept(func(w http.ResponseWriter, r *http.Request) bool {
				return measuring.Load() && counted.Add(1) > 0 && delayed(delay)(w, r)
			})
		}
		measuring.Store(coldStart)
		for n := range 20 {
			c := newClient(t, func(c *Config) { c.Timeout = 0 }, cluster.nodes...)
			t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) {
				service := fmt.Sprint("s", n)
				r, err := c.Register(ctx, registry.Instance{Service: service, Address: "127.0.0.1", Port: 80},
					WithTTL(ttl))
				for step := 1; err == nil && concurrent.Sleep(ctx, 100*time.Millisecond); step++ {
					if _, err = c.Discover(ctx, service); err == nil && step%200 == 0 {
						err = r.Report(ctx, registry.Healthy, "")
						_, readErr := c.DiscoverWith(ctx, service)
						err = errors.Join(err, readErr)
					}
				}
				if ctx.Err() == nil {
					t.Errorf("with a delay of %s: %v", delay, err)
				}
			}))
		}
		if !coldStart {
			time.Sleep(50 * time.Second)
			measuring.Store(true)
		}
		time.Sleep(time.Minute)
		measuring.Store(false)
		requests = counted.Load()
	})
	return requests
}

func TestSlowerClusterGetsNoMoreRequests(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	delays := []time.Duration{2 * time.Second, 4 * time.Second, 6 * time.Second}
	ttls := []time.Duration{DefaultTTL, time.Minute}
	if testing.Short() {
		delays = []time.Duration{6 * time.Second}
		ttls = []time.Duration{DefaultTTL}
	}
	for _, coldStart := range []bool{true, false} {
		for _, ttl := range ttls {
			usual := requestsOfClients(t, 0, ttl, coldStart)
			for _, delay := range delays {
				ratio := float64(requestsOfClients(t, delay, ttl, coldStart)) / float64(usual)
				t.Logf("cold start: %v, TTL %s, delay %s: %.2f times the %d requests without a delay", coldStart, ttl,
					delay, ratio, usual)
				if ratio > 1.25 {
					t.Error("want at most 1.25")
				}
			}
		}
	}
}

func TestHedgingIsQuickAgainAfterASlowPhase(t *testing.T) {
	for name, call := range everyCall {
		withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, r *Registration) {
			for _, n := range cluster.nodes {
				n.intercept(delayed(4 * time.Second))
			}
			_ = r.Report(t.Context(), registry.Healthy, "")
			_, _ = c.DiscoverWith(t.Context(), "payments")
			time.Sleep(time.Minute)
			for _, n := range cluster.nodes {
				n.intercept(nil)
			}
			time.Sleep(10 * time.Second)
			cluster.nodes[0].intercept(unresponsive)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := call(ctx, c, r); err != nil {
				t.Errorf("%s: %v, want success at the second node", name, err)
			}
		})
	}
}
