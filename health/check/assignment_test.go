package check

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestChecksOfFailedNodeMoveToOthers(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(90, tcpCheck())
		time.Sleep(checkInterval)
		failed := time.Now()
		c.nodes["n2"].stop()
		c.mu.Lock()
		c.nodes["n2"].failedAt = failed
		c.mu.Unlock()
		time.Sleep(checkInterval + 5*time.Second)
		c.mu.Lock()
		defer c.mu.Unlock()
		for id, times := range c.probes {
			if last := times[len(times)-1]; last.Before(failed) {
				t.Errorf("%s was last checked %s before the failure", id, failed.Sub(last))
			}
		}
	})
}

func TestOnlyTheInstancesOfAFailedNodeMove(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.SliceOfNDistinct(rapid.StringMatching(`[a-z0-9]{1,12}`), 2, 7, rapid.ID).Draw(t, "nodes")
		failed := rapid.SampledFrom(nodes).Draw(t, "failed")
		rest := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return id == failed })
		before, after := newAssignment(rest[0]), newAssignment(rest[0])
		before.setPeers(nodes)
		after.setPeers(rest)
		for n := range 200 {
			id := fmt.Sprint(n)
			want := slices.DeleteFunc(before.ranked("payments", id), func(id string) bool { return id == failed })
			if got := after.ranked("payments", id); !slices.Equal(got, want) {
				t.Fatalf("%s: %s without %s, %s before", id, got, failed, want)
			}
		}
	})
}

func TestInstancesAreAssignedEvenly(t *testing.T) {
	a := newAssignment("01J9ZK")
	if !a.setPeers([]string{"01J9ZN", "01J9ZM"}) || a.setPeers([]string{"01J9ZM", "01J9ZN", "01J9ZK"}) {
		t.Error("a change of the peers is not noticed, or one that is none")
	}
	count := map[string]int{}
	for n := range 9000 {
		count[a.ranked("payments", fmt.Sprintf("10.0.%d.%d:8080", n/250, n%250))[0]]++
	}
	for id, n := range count {
		if n < 2700 || n > 3300 {
			t.Errorf("%s has %d of 9000 instances; want 2700 to 3300", id, n)
		}
	}
}
