package consensus

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
)

func TestWriteErrorNamesTheNodesThatDoNotRespond(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		stopped, left := c.others(leader)[0], c.others(leader)[1]
		for _, n := range c.nodes {
			if err := n.WriteError(); err != nil {
				t.Errorf("%s: %v", n.config.Name, err)
			}
		}
		stopped.stop()
		leader.stop()
		left.waitForError(left.WriteError, "1 of 3 voters reachable",
			"no response from "+min(leader.config.Name, stopped.config.Name),
			max(leader.config.Name, stopped.config.Name)+" (", "2 voters")
		want := left.WriteError().Error()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := left.Propose(ctx, EncodedCommand{Data: []byte("x"), Version: 1})
		if !errors.Is(err, fault.ErrTimeout) || !strings.Contains(err.Error(), want) {
			t.Errorf("a write fails with %v, want %s", err, want)
		}
	})
}
