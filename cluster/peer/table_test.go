package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestTrackerMeasuresTheTimeSinceTheLastContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c contactTracker
		c.seen("early")
		if elapsed, ever := c.sinceContactInTerm("early", 1); elapsed != 0 || ever {
			t.Errorf("before the first term: %s, %v, want 0, false", elapsed, ever)
		}
		c.begin(1)
		time.Sleep(time.Minute)
		if elapsed, ever := c.sinceContactInTerm("never", 1); elapsed != time.Minute || ever {
			t.Errorf("without a contact: %s, %v, want 1m, false", elapsed, ever)
		}
		c.recordResponse("a", status{Name: "n1"})
		c.seen("b")
		time.Sleep(time.Second)
		for _, id := range []raft.ServerID{"a", "b"} {
			if elapsed, ever := c.sinceContactInTerm(id, 1); elapsed != time.Second || !ever {
				t.Errorf("%s: %s, %v, want 1s, true", id, elapsed, ever)
			}
		}
		if last, ok := c.lastStatus("a"); !ok || last.Name != "n1" || last.age() != time.Second {
			t.Errorf("the last status: %+v, %v, want that of n1, 1s old", last, ok)
		}
		if _, ok := c.lastStatus("b"); ok {
			t.Error("a contact by gossip counts as a response")
		}
	})
}

func TestContactTrackerIsResetInEachTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c contactTracker
		c.begin(1)
		c.recordResponse("a", status{})
		time.Sleep(time.Hour)
		if elapsed, _ := c.sinceContactInTerm("a", 2); elapsed != 0 {
			t.Errorf("before the next term has begun: %s, want 0", elapsed)
		}
		c.begin(2)
		time.Sleep(time.Second)
		if elapsed, ever := c.sinceContactInTerm("a", 2); elapsed != time.Second || ever {
			t.Errorf("got %s, %v, want 1s, false", elapsed, ever)
		}
		if _, ok := c.lastStatus("a"); ok {
			t.Error("a status from an earlier term counts")
		}
	})
}
