package workaround

import (
	"io"
	"strings"
	"testing"
	"time"
)

// pausingReader returns one byte at a time, with a pause before each.
type pausingReader struct{ pause time.Duration }

func (r pausingReader) Read(b []byte) (int, error) {
	time.Sleep(r.pause)
	b[0] = 'x'
	return 1, nil
}

func TestNodeVotesWhileItReceivesASnapshot(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		w.start(n1, withoutElections)
		leader, candidate := w.peer(n2), w.peer(n3)
		accepted := make(chan bool)
		go func() {
			accepted <- leader.snapshot(2, position{2, 8}, 5, io.LimitReader(pausingReader{time.Second}, 5))
		}()
		time.Sleep(time.Second)
		start := time.Now()
		if _, vote := candidate.askForVote(3, position{2, 8}); !vote || time.Since(start) > ElectionTimeout/10 {
			t.Errorf("the vote was granted: %t, after %s, want it immediately", vote, time.Since(start))
		}
		if <-accepted {
			t.Error("the snapshot of the previous term was accepted")
		}
	})
}

func TestLateSnapshotDoesNotReplaceANewerState(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, leader := w.start(n1, withoutElections), w.peer(n2)
		leader.mustSendSnapshot(2, position{2, 8})
		leader.mustAppend(2, position{2, 8}, 9, commands(2, 9, 11)...)
		leader.mustSendSnapshot(2, position{2, 8})
		n.wantState(t, "snapshot", "2/9")
		leader.mustSendSnapshot(2, position{2, 10}) // The log has its last entry.
		n.wantState(t, "snapshot", "2/9", "2/10")
		if leader.snapshot(1, position{2, 8}, 1, strings.NewReader("x")) {
			t.Error("a snapshot of an old term was accepted")
		}
	})
}
