package client

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// When a service joins, the stream is opened again at its last position.
func TestOneStreamForAllServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		for k := range 30 {
			cluster.put(fmt.Sprintf("s%d", k), "i", registry.Healthy)
		}
		c := newClient(t, nil, n)
		first := func(service string) {
			t.Helper()
			for s, err := range watchUntilBreak(t, c, service) {
				if err != nil || len(s.Instances) != 1 {
					t.Fatalf("got %+v, %v, want one instance", s, err)
				}
				return
			}
		}
		first("s0")
		done := make(chan struct{})
		for k := 1; k < 30; k++ {
			go func() {
				defer func() { done <- struct{}{} }()
				for range c.Watch(t.Context(), fmt.Sprintf("s%d", k)) {
					return
				}
			}()
		}
		for range 29 {
			<-done
		}
		awaitCovered(t, c, "s29")
		if opened := streams(n); len(opened) > 8 || !strings.Contains(opened[len(opened)-1], "index=") {
			t.Errorf("the stream was opened %d times: %v, want at most 8, the last from an index", len(opened), opened)
		}
		if asked := discovers(n); asked > 29 {
			t.Errorf("services were fetched %d times, want at most 29", asked)
		}
	})
}

func TestUnusedServiceLeavesTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "i", registry.Healthy)
		cluster.put("b", "i", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.Linger = 100 * time.Millisecond }, n)
		for range watchUntilBreak(t, c, "a") {
			for range watchUntilBreak(t, c, "b") {
				break
			}
			testutil.Eventually(t, 10*time.Second, func() error {
				if all := streams(n); strings.Contains(all[len(all)-1], "service=b") {
					return errors.New("b is still subscribed")
				}
				return nil
			})
			break
		}
	})
}

// A service is fetched before it joins a running stream. If that fails, the other services continue.
func TestServiceJoinsTheStreamAfterFailedFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "i", registry.Healthy)
		cluster.put("b", "i", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		for range watchUntilBreak(t, c, "a") {
			break
		}
		awaitCovered(t, c, "a")
		began := time.Now()
		n.intercept(func(to http.ResponseWriter, r *http.Request) bool {
			return r.URL.Path == "/v1/services/b" && time.Since(began) < 10*time.Second && refuse(to, r)
		})
		for s, err := range watchUntilBreak(t, c, "b") {
			if errors.Is(err, ErrLost) {
				continue
			}
			if err != nil || len(s.Instances) != 1 {
				t.Errorf("got %+v, %v, want one instance", s, err)
			}
			break
		}
		if took := time.Since(began); took > 13*time.Second {
			t.Errorf("it took %s, want at most %v", took, 13*time.Second)
		}
	})
}
