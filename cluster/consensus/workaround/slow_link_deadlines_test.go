package workaround

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil/simnet"
)

func TestLargeRequestPassesASlowLink(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		leader, _, slow := w.startCluster()
		quality := simnet.Normal()
		quality.BytesPerSecond = 40 << 10
		w.SetQuality(host(n1), host(n3), quality)
		leader.mustApply(t, strings.Repeat("x", 1<<20)) // 26 s on the link
		time.Sleep(28 * time.Second)
		if got := len(slow.machine.get()); got != 2 {
			t.Errorf("the node has applied %d commands, want 2", got)
		}
	})
}

func TestRequestWithoutAResponseFails(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n := w.start(n1, withoutElections)
		w.peer(n2) // does not respond
		start := time.Now()
		err := n.transport.RequestVote(n2, n2, &raft.RequestVoteRequest{}, new(raft.RequestVoteResponse))
		if took := time.Since(start); err == nil || took.Round(time.Second) != progressTimeout {
			t.Errorf("after %s: %v, want an error after %s", took, err, progressTimeout)
		}
	})
}

func TestOnlyAnUnfinishedRequestEndsItsConnection(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n := w.start(n1, withoutElections)
		idle, err := w.listen(n3).Dial(n1, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer idle.Close()
		stalled := io.LimitReader(pausingReader{progressTimeout + time.Second}, 1)
		if w.peer(n2).snapshot(2, position{2, 8}, 1, stalled) || n.LastIndex() != 1 {
			t.Error("a snapshot that has stalled was installed")
		}
		_ = idle.SetReadDeadline(time.Now().Add(time.Hour))
		if _, err := idle.Read(make([]byte, 1)); !os.IsTimeout(err) {
			t.Errorf("an idle connection: %v, want that it stays open", err)
		}
	})
}
