package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func TestHealthChecks(t *testing.T) {
	t.Parallel()
	checkFailingInstances(t)
}

func BenchmarkRecoveryOfHealthChecks(b *testing.B) {
	for b.Loop() {
		reportLatency(b, "detection", checkFailingInstances(b), 10*time.Second)
	}
}

// checkFailingInstances stops instances with health checks, the last ones while a node is isolated. It returns how long
// the other nodes took to find those.
func checkFailingInstances(t testing.TB) time.Duration {
	c := testcluster.StartNodes(t, 3, nil)
	checked := func(id, address string) registry.Instance {
		t.Helper()
		i := instance("checked", id)
		if _, err := fmt.Sscanf(address, "127.0.0.1:%d", &i.Port); err != nil {
			t.Fatal(err)
		}
		i.Address = "127.0.0.1"
		i.Checks = []registry.Check{{
			Type: "http", Path: "/health", Fall: 2,
			Interval: registry.Duration(time.Second), Timeout: registry.Duration(time.Second / 2),
		}}
		return i
	}
	var servers []*httptest.Server
	var ids []string
	for n := range 9 {
		servers = append(servers, httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
		defer servers[n].Close()
		ids = append(ids, fmt.Sprint("i", n))
		mustCall(t, c.URL(n%3), apiclient.Register(checked(ids[n], servers[n].Listener.Addr().String())))
	}
	testcluster.AwaitWrites(t, c.URLs()...)
	waitForHealthy := func(nodes []int, want ...string) {
		t.Helper()
		waitFor(t, func(context.Context) error {
			for _, n := range nodes {
				if healthy := discover(t, c.URL(n), "checked", 0); !slices.Equal(healthy, want) {
					return fmt.Errorf("%v are healthy, want %v", healthy, want)
				}
			}
			return nil
		})
	}
	waitForHealthy([]int{0, 1, 2}, ids...)
	for _, server := range servers[:4] {
		server.Close()
	}
	waitForHealthy([]int{0, 1, 2}, ids[4:]...)
	query := apiclient.TransitionQuery{Service: "checked", ID: "i0"}
	history := mustCall(t, c.URL(0), apiclient.GetTransitions(query)).Body.Transitions
	if last := history[0].Instance; last.Cause != "check_failed" || last.Output == "" || len(last.SeenBy) < 2 {
		t.Errorf("i0 is unhealthy because of %+v, want check_failed with an output, seen by two nodes", last)
	}

	// A node must not check the registry itself.
	_, err := call(t.Context(), c.URL(0), apiclient.Register(checked("registry", c.Nodes[0].HTTPAddr())))
	if !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("the registration of a check of a node: %v, want that it is invalid", err)
	}

	leader := c.Leader()
	isolated, other := (leader+1)%3, (leader+2)%3
	c.Network.Isolate(c.Nodes[isolated].PeerAddr(), c.Nodes[leader].PeerAddr(), c.Nodes[other].PeerAddr())
	start := time.Now()
	for _, server := range servers[4:] {
		server.Close()
	}
	waitForHealthy([]int{leader, other})
	return time.Since(start)
}

// The node that runs the check must have a second one confirm the refused connection. That node validates the check
// again, although the native API would refuse its name and the missing port of its instance.
func TestCheckOfConsulsAPIIsConfirmed(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	body := fmt.Sprintf(
		`{"Name": "web", "Check": {"CheckID": %q, "TCP": "localhost:%d", "Interval": "1s", "Status": "passing"}}`,
		strings.Repeat("x", 200), testutil.FreePorts(t, 0)) // Nothing listens there.
	r, err := testcluster.Do(t.Context(), http.MethodPut, c.Nodes[0].HTTP+"/v1/agent/service/register", body)
	if err != nil || r.Status != http.StatusOK {
		t.Fatalf("got %+v, %v, want the status 200", r, err)
	}
	testcluster.AwaitWrites(t, c.Nodes[1].HTTP)
	waitForStatus(t, c.Nodes[1:2], "web", "web:127.0.0.1", registry.Unhealthy)
}
