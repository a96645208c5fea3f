package apiclient

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
)

// A node that is cut off from the others accepts reports, but the leader can't read them there.
func TestReportsLeaveANodeWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hints := make([]string, 3)
		var nodes []*testNode
		for n := range hints {
			nodes = append(nodes, serve(t, pointing(&hints[n])))
		}
		c := client(t, nodes[0].url, nodes[1].url, nodes[2].url)
		// report sends ten reports, and returns how many a node has received.
		report := func(node *testNode) int32 {
			before := node.asked.Load()
			for range 10 {
				time.Sleep(5 * time.Second)
				do(t, c, ReportCalls(api.CallReport{}))
			}
			return node.asked.Load() - before
		}

		for cutOff := range nodes {
			leader := nodes[(cutOff+1)%len(nodes)]
			for n := range hints {
				hints[n] = leader.url
			}
			hints[cutOff] = ""
			if lost := report(nodes[cutOff]); lost > 1 {
				t.Errorf("node %d got %d reports after it was cut off, want at most one", cutOff, lost)
			}
		}

		clear(hints)
		report(nodes[0]) // They still succeed while no node has a leader.
		hints[2] = nodes[2].url
		if got := report(nodes[2]); got < 8 {
			t.Errorf("the only node with a leader got %d of 10 reports, want all but one for each other node", got)
		}
	})
}

func TestReportsLeaveANodeWithoutALeaderBehindABalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hint := ""
		balancer := serve(t, pointing(&hint))
		c := client(t, balancer.url)
		var dials atomic.Int32
		c.base.DialContext = func(ctx context.Context, kind, address string) (net.Conn, error) {
			dials.Add(1)
			return network.DialContext(ctx, kind, address)
		}
		for range 5 {
			do(t, c, ReportCalls(api.CallReport{}))
			synctest.Wait()
			hint = balancer.url
		}
		if dials.Load() != 2 {
			t.Errorf("got %d connections, want a new one only after the first report", dials.Load())
		}
	})
}
