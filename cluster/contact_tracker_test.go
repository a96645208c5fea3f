package cluster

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
		if silent, ever := c.silentInTerm("early", 1); silent != 0 || ever {
			t.Errorf("before the first term: %s, %v, want 0, false", silent, ever)
		}
		c.begin(1)
		time.Sleep(time.Minute)
		if silent, ever := c.silentInTerm("never", 1); silent != time.Minute || ever {
			t.Errorf("without a contact: %s, %v, want 1m, false", silent, ever)
		}
		c.recordResponse("a", status{Name: "n1"})
		c.seen("b")
		time.Sleep(time.Second)
		for _, id := range []raft.ServerID{"a", "b"} {
			if silent, ever := c.silentInTerm(id, 1); silent != time.Second || !ever {
				t.Errorf("%s: %s, %v, want 1s, true", id, silent, ever)
			}
		}
		if last, ok := c.lastStatus("a"); !ok || last.Name != "n1" || last.age() != time.Second {
			t.Errorf("the last status: %+v, %v, want that of n1, 1s old", last, ok)
		}
		if _, ok := c.lastStatus("b"); ok {
			t.Error("a contact by gossip counts as an answer")
		}
	})
}

func TestContactTrackerIsResetInEachTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c contactTracker
		c.begin(1)
		c.recordResponse("a", status{})
		time.Sleep(time.Hour)
		if silent, _ := c.silentInTerm("a", 2); silent != 0 {
			t.Errorf("before the next term has begun: %s, want 0", silent)
		}
		c.begin(2)
		time.Sleep(time.Second)
		if silent, ever := c.silentInTerm("a", 2); silent != time.Second || ever {
			t.Errorf("got %s, %v, want 1s, false", silent, ever)
		}
		if _, ok := c.lastStatus("a"); ok {
			t.Error("a status from an earlier term counts")
		}
	})
}
