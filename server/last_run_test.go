package server

import (
	"testing"
	"time"
)

func TestSecondStartKnowsTheFirst(t *testing.T) {
	n := newTestNode(t, "n1")
	n.conf.Version = "v1"
	n.mustStart()
	first := n.run
	n.stop()
	n.conf.Version = "v2"
	n.mustStart()
	if r := n.run; !r.PreviousStopped || r.PreviousVersion != "v1" || r.PreviousSeen.Before(first.StartedAt) {
		t.Errorf("after a stop, the next run knows %+v, want a stop of v1", r)
	}
	awaitEvent(t, n, "node_started n1 after_stop")
	// The file is what a killed process leaves. The clock of the file system may be some milliseconds late.
	r := newRun(n.conf.DataDir, "v3")
	if r.PreviousStopped || r.PreviousVersion != "v2" || n.run.StartedAt.Sub(r.PreviousSeen) > time.Second {
		t.Errorf("after a crash, the next run knows %+v, want that v2 ran until now and did not stop", r)
	}
}
