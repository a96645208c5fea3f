package check

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestIsolatedNodeTakesOutNothing(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(30, tcpCheck())
		c.isolate("n2")
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
		if c.current().Service("payments").Preserved() > 0 {
			t.Error("instances that others can reach are preserved")
		}
		if !c.nodes["n2"].checker.Isolated() || c.nodes["n1"].checker.Isolated() {
			t.Error("not n2 considers itself isolated")
		}
		c.setFirst(0, passed)
		time.Sleep(time.Minute)
		for i := range c.current().Service("payments").Instances() {
			if i.Checks[0].Status != registry.Healthy {
				t.Errorf("%s is %s long after the failure: %s; want healthy", i.ID, i.Checks[0].Status,
					i.Checks[0].Output)
			}
		}
		if c.nodes["n2"].checker.Isolated() {
			t.Error("n2 still considers itself isolated")
		}
	})
}

func TestUnconfirmedTimeoutTakesOutNothing(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(30, tcpCheck())
		c.setResponse(func(node, _ string) probe.Result {
			if node == "n2" {
				return timedOut
			}
			return probe.Result{Outcome: probe.Error, Output: "no free file descriptors"}
		})
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
	})
}

func TestOneNodeThatReachesAnInstanceIsEnough(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(60, tcpCheck())
		c.setResponse(func(node, _ string) probe.Result {
			if node == "n3" {
				return passed
			}
			return timedOut
		})
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
		for i := range c.current().Service("payments").Instances() {
			check := i.Checks[0]
			if own := c.nodes["n3"].checker.assignment.isOwn(i.Service,
				i.ID); own != (check.Status == registry.Healthy) {
				t.Errorf("%s is %s: %s; want healthy only if n3 checks it", i.ID, check.Status, check.Output)
			}
			if check.Status == registry.Warning &&
				!strings.HasPrefix(check.Explanation(), "partly reachable: n3 can reach the instance, ") {
				t.Errorf("got %q; want that only n3 can reach the instance", check.Explanation())
			}
		}
	})
}

type proberFunc func(t probe.Target) probe.Result

func confirmRequest(method string) (target probe.Target) {
	request := []byte(`{"Address": "10.0.0.1", "Port": 80, "Check": {"name": "h", "type": "http", ` +
		`"path": "/", "method": "` + method + `",
		"interval": "1s", "timeout": "1s", "rise": 1, "fall": 1}}`)
	_ = json.Unmarshal(request, &target)
	return target
}

func TestConfirmationOfAnInvalidCheckIsRefused(t *testing.T) {
	c := NewChecker(Config{
		Cluster: &testNode{id: "n1"}, Prober: proberFunc(func(probe.Target) probe.Result { return passed }),
	})
	if _, err := c.HandleConfirm(t.Context(), confirmRequest("DELETE")); err == nil {
		t.Error("a check with the method DELETE was run, want an error")
	}
}

func TestConfirmationKeepsNoConnection(t *testing.T) {
	var probed probe.Target
	c := NewChecker(Config{Cluster: &testNode{id: "n1"}, Prober: proberFunc(func(t probe.Target) probe.Result {
		probed = t
		return passed
	})})
	if _, err := c.HandleConfirm(t.Context(), confirmRequest("GET")); err != nil {
		t.Fatal(err)
	}
	if probed.Address != "10.0.0.1" || !probed.Close {
		t.Errorf("the probe was %+v; want one of 10.0.0.1 that closes its connection", probed)
	}
}

func TestNodeThatIsCutOffFromItsPeersTakesOutNothing(t *testing.T) {
	for _, result := range []probe.Result{timedOut, refused} {
		runCluster(t, 3, func(c *testCluster) {
			c.register(30, tcpCheck())
			setCutOff := func(cutOff bool) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.nodes["n3"].cutOff = cutOff
			}
			for range 10 { // Reports from the time of the failure must not arrive afterwards.
				setCutOff(true)
				c.setResponse(func(node, _ string) probe.Result {
					if node == "n3" {
						return result
					}
					return passed
				})
				time.Sleep(40 * time.Second)
				if others := c.nodes["n1"].checker.assignment.others("payments", "i1"); len(others) != 1 {
					t.Errorf("n1 shares the checks with %s; want one node", others)
				}
				setCutOff(false)
				c.setFirst(0, passed)
				time.Sleep(20 * time.Second)
				if others := c.nodes["n1"].checker.assignment.others("payments", "i1"); len(others) != 2 {
					t.Errorf("n1 shares the checks with %s after the failure; want two nodes", others)
				}
			}
			c.expectNoTransitions()
		})
	}
}

func TestIsolatedNodeLearnsFromOthersWhichInstancesAreHealthy(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(60, tcpCheck())
		c.setFirst(12, refused)
		time.Sleep(3*checkInterval + 3*time.Second)
		c.expect(registry.Unhealthy, 12)
		c.isolate("n2")
		time.Sleep(time.Minute)
		c.expect(registry.Healthy, 60)

		for k := range 6 {
			c.add(fmt.Sprint("new", k), tcpCheck())
		}
		time.Sleep(10 * time.Second)
		c.expect(registry.Healthy, 66)
	})
}

func TestCheckWhoseTimeoutExceedsItsIntervalIsConfirmed(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		slow := tcpCheck()
		slow.Interval = registry.Duration(time.Second)
		slow.Timeout = registry.Duration(5 * time.Second)
		run := Run{Instance: Instance{Address: "10.0.0.1", Port: 80}}
		run.Check = (&registry.Instance{Checks: []registry.Check{slow}}).Normalize().Checks[0]
		if got := c.nodes["n1"].checker.askOthers(context.Background(), []string{"n2", "n3"}, &run); len(got) != 2 {
			t.Errorf("got the confirmations %v, want two", got)
		}
	})
}
