package drain

import (
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
)

// silence makes a node unreachable, and lets some others hear nothing from it from now on.
func (c *testCluster) silence(id string, witnesses ...string) {
	c.set(func() {
		c.unreachable[id] = true
		for _, witness := range witnesses {
			c.silentSince[link{witness, id}] = time.Now()
		}
	})
}

func TestDrainSkipsAnAbandonedNode(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "moved")
		acknowledge(t, c.add("R3", "moved"), 7)
		c.silence("R2", "R1", "R3")
		c.wantDrained(5*time.Second, 5*time.Second+responseTimeout, 1, "node:n2")
		time.Sleep(abandonedAfter)
		c.wantDrained(5*time.Second, 2*latency, 1)
	})
}

func TestDrainEndsWhenANodeBecomesAbandoned(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "pending")
		time.AfterFunc(1500*time.Millisecond, func() { c.silence("R2", "R1", "R3") })
		start := time.Now()
		drained := c.drainers["R1"].Drain(c.Context(), []string{"payments"}, 7, time.Minute)
		earliest := 1500*time.Millisecond + abandonedAfter
		if took := time.Since(start); len(drained.Unconfirmed) > 0 || took < earliest || took > earliest+2*maxWait {
			t.Errorf("after %s: %+v; want all confirmed after about %s", took, drained, earliest)
		}
	})
}

// A witness that has just restarted, or that runs version 0.1, reports no silence either.
func TestDrainWaitsForANodeThatAnotherNodeHears(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.silence("R2", "R1")
		time.Sleep(time.Hour)
		c.wantDrained(5*time.Second, 5*time.Second, 0, "node:n2")
	})
}

func TestMinorityAbandonsNoNode(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.silence("R2", "R1")
		c.silence("R3", "R1")
		time.Sleep(time.Hour)
		c.wantDrained(5*time.Second, 5*time.Second, 0, "node:n2", "node:n3")
	})
}

func TestNoticeTimeCoversTheAgeThatClientsAccept(t *testing.T) {
	const bookmarkInterval = 15 * time.Second // as the API documents it
	if want := apiclient.MaxWatchAge + bookmarkInterval; noticeTime < want {
		t.Errorf("noticeTime is %s, want at least %s", noticeTime, want)
	}
}
