package client

import (
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

const ownCluster = "01M823Y2FT0EV98Q7NNS8Q583M"

// awaitEndpoints gives a client that is in use the time to learn the addresses of all nodes.
func awaitEndpoints() { time.Sleep(time.Minute) }

// down responds like a proxy in front of a node that does not run.
func down(w http.ResponseWriter, _ *http.Request) bool {
	w.WriteHeader(http.StatusBadGateway)
	return true
}

func TestClientDoesNotEnterAClusterAtALearnedAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// from a copy, for a drill
		own, foreign := newCluster(t, ownCluster), newCluster(t, api.RecoveredClusterID(ownCluster))
		foreign.put("payments", "q1", registry.Healthy)
		configured, learned := startNode(t, own), startNode(t, own)
		c := newClient(t, nil, configured)
		mustRegister(t, c, payments("p1"))
		awaitEndpoints()

		configured.intercept(down)
		learned.join(foreign)
		for range 60 {
			if found, err := c.DiscoverWith(t.Context(), "payments"); err == nil || foreign.has("p1") {
				t.Fatalf("got %v, and the other cluster has p1: %v; want an error, and no registration", idsOf(found),
					foreign.has("p1"))
			}
			time.Sleep(2 * time.Second)
		}
		configured.intercept(nil)
		time.Sleep(DefaultTTL)
		if found, err := c.DiscoverWith(t.Context(), "payments"); !slices.Equal(idsOf(found), []string{"p1"}) {
			t.Errorf("after the return of its cluster: %v, %v, want p1", idsOf(found), err)
		}
	})
}

// Another node of the old cluster still serves reads, and serves the watch.
func TestClientContinuesAtOnceWithARecoveredCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newCluster(t, ownCluster)
		survivor, n := startNode(t, old), startNode(t, old)
		c := newClient(t, func(c *Config) { c.InOrder = true }, survivor, n)
		mustRegister(t, c, payments("p1"))
		awaitEndpoints()
		old.log.SetLeader(nil)
		time.Sleep(time.Minute)

		recovered := newCluster(t, api.RecoveredClusterID(api.RecoveredClusterID(ownCluster)))
		recovered.put("payments", "q1", registry.Healthy)
		time.AfterFunc(time.Second, func() { n.join(recovered) })
		start, newHistory := time.Now(), false
		for s, err := range watchUntilBreak(t, c, "payments") {
			newHistory = newHistory || errors.Is(err, ErrClusterReset)
			if slices.Contains(idsOf(s.Instances), "q1") {
				break
			}
		}
		time.Sleep(time.Until(start.Add(DefaultTTL)))
		if !recovered.has("p1") || !newHistory {
			t.Errorf("within a TTL: registered %v, ErrClusterReset %v, want both", recovered.has("p1"), newHistory)
		}
	})
}

// An operator has recovered a node although its cluster works.
func TestClientStaysWithItsClusterWhileThatHasALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, recovered := newCluster(t, ownCluster), newCluster(t, api.RecoveredClusterID(ownCluster))
		first, second := startNode(t, own), startNode(t, own)
		c := newClient(t, func(c *Config) { c.InOrder = true }, first, second)
		mustRegister(t, c, payments("p1"))
		first.join(recovered)
		time.Sleep(5 * time.Minute)
		if recovered.has("p1") {
			t.Error("the client has left a cluster that works")
		}
	})
}

func TestCacheIsUsedUntilInstancesHaveRegisteredInAnEmptyRegistry(t *testing.T) {
	for name, instanceRuns := range map[string]bool{
		"the instances register again": true, "the instances are gone": false,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old, empty := newCluster(t, "C1"), newCluster(t, "C2")
				n := startNode(t, old)
				instances, caller := newClient(t, nil, n), newClient(t, nil, n)
				mustRegister(t, instances, payments("p1"))
				mustRegister(t, instances, payments("p2"), WithTTL(30*time.Second))
				if !instanceRuns {
					_ = instances.Close()
				}
				if _, err := caller.Discover(t.Context(), "payments"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				n.join(empty)
				start := time.Now()
				for time.Since(start) < 55*time.Second {
					if found, err := caller.Discover(t.Context(), "payments"); len(found) != 2 {
						t.Fatalf("after %s: %v, %v, want both instances", time.Since(start), idsOf(found), err)
					}
					if empty.has("p1") && time.Since(start) < 30*time.Second {
						t.Fatalf("the instance has entered the other cluster after %s, want at least 30 s",
							time.Since(start))
					}
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(20 * time.Second)
				empty.put("payments", "p3", registry.Healthy)
				time.Sleep(time.Second)
				want := map[bool][]string{true: {"p1", "p2", "p3"}, false: {"p3"}}[instanceRuns]
				if found, err := caller.Discover(t.Context(), "payments"); !slices.Equal(idsOf(found), want) {
					t.Errorf("in the end: %v, %v, want %v", idsOf(found), err, want)
				}
			})
		})
	}
}

func TestEmptyCacheIsNotLoggedAsStale(t *testing.T) {
	var log strings.Builder
	c := newCache(time.Minute, slog.New(slog.NewTextHandler(&log, nil)))
	c.setUnavailable(errors.New("down"))
	if got := log.String(); !strings.Contains(got, "level=WARN") || strings.Contains(got, "stale") {
		t.Errorf("got the log %q, want a warning that does not mention stale data", got)
	}
}
