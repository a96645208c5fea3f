package client

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

// writeAndDiscover makes each kind of write, and checks that the next Discover includes it within a time.
func writeAndDiscover(t *testing.T, c *Client, limit time.Duration, beforeWrite func()) {
	t.Helper()
	var r *Registration
	register := func() (err error) {
		r, err = c.Register(t.Context(), payments("p1"))
		return err
	}
	report := func() error { return r.Report(t.Context(), registry.Unhealthy, "") }
	_, _ = c.Discover(t.Context(), "payments")
	for n, step := range []struct {
		write func() error
		want  error
	}{
		{register, nil},
		{register, nil}, // It changes nothing, so no event follows.
		{report, registry.ErrNoHealthyInstances},
		{report, registry.ErrNoHealthyInstances},
		{func() error { return r.Close(t.Context()) }, registry.ErrServiceNotFound},
	} {
		beforeWrite()
		if err := step.write(); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if _, err := c.Discover(t.Context(), "payments"); !errors.Is(err, step.want) || time.Since(began) > limit {
			t.Errorf("write %d: got %v after %s, want %v within %s", n, err, time.Since(began), step.want, limit)
		}
	}
}

func TestOwnWritesArriveOnTheRunningStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		writeAndDiscover(t, newClient(t, nil, n), 0, func() {})
		if time.Sleep(time.Second); len(streams(n)) != 1 || discovers(n)-probes(n) != 5 {
			t.Errorf("got the requests %v, want one stream and the five writes", n.requests())
		}
	})
}

func TestOwnWritesAreReadIfTheNodeOfTheStreamIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		c := newClient(t, nil, startNode(t, cluster), startNode(t, cluster))
		writeAndDiscover(t, c, 2*time.Second, func() {
			watched, _, _ := c.cache.nextAck()
			for _, n := range cluster.nodes {
				if n.member.Resume(); n.URL == watched {
					n.member.Pause()
				}
			}
		})
	})
}

// The stream still waits for its next try when the first write succeeds.
func TestOwnWritesAreReadRightAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		writeAndDiscover(t, newClient(t, nil, n), time.Second, func() {
			n.intercept(down)
			time.Sleep(8 * time.Second)
			n.intercept(nil)
		})
	})
}
