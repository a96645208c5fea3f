package node_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// wantRead checks whether a plain read of the follower finds the service web, and how long it takes.
func (c cluster) wantRead(t *testing.T, isFound bool, took time.Duration) {
	t.Helper()
	began := time.Now()
	_, err := read(t, c.follower, node.Consistency{}).Service("web")
	if (err == nil) != isFound || time.Since(began) != took {
		t.Errorf("got the error %v after %s; want found=%t after %s", err, time.Since(began), isFound, took)
	}
}

func TestNodeShowsTheWritesThatItHasAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		for _, op := range []operation.Operation{registration("a"), operation.Deregister{Service: "web", ID: "a"}} {
			c.follower.Pause()
			began := time.Now()
			if write(t, c.follower, 0, op); time.Since(began) > 0 {
				t.Errorf("the write has waited %s", time.Since(began))
			}
			time.AfterFunc(300*time.Millisecond, c.follower.Resume)
			_, registers := op.(operation.Register)
			c.wantRead(t, registers, 300*time.Millisecond)
			c.wantRead(t, registers, 0)
		}
	})
}

func TestNodeThatShutsDownShowsItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.follower.Pause()
		write(t, c.follower, 0, registration("a"))
		c.follower.Node.BeginShutdown()
		time.AfterFunc(300*time.Millisecond, c.follower.Resume)
		c.wantRead(t, true, 300*time.Millisecond)
	})
}

func TestNodeShowsTheStateThatHasRefusedItsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		write(t, c.leader, 0, registration("a"))
		c.follower.Pause()
		removal := operation.Deregister{Service: "web", ID: "a"}
		write(t, c.leader, 0, removal)
		maintenance := operation.SetMaintenance{Service: "web", ID: "a"}
		maintenance.Maintenance.Enabled = true
		request := node.WriteRequest{Operations: []operation.Operation{maintenance}}
		_, err := c.follower.Node.Write(t.Context(), node.Caller{}, request)
		if !errors.Is(err, registry.ErrServiceNotFound) && !errors.Is(err, registry.ErrInstanceNotFound) {
			t.Fatalf("got %v, want that the instance is not found", err)
		}
		time.AfterFunc(300*time.Millisecond, c.follower.Resume)
		c.wantRead(t, false, 300*time.Millisecond)
	})
}

func TestReadsWorkIfAnAcknowledgedWriteDoesNotArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.follower.Pause()
		write(t, c.follower, 0, registration("a"))
		c.wantRead(t, false, time.Second)

		write(t, c.follower, 0, registration("b"))
		c.SetLeader(nil)
		time.Sleep(400 * time.Millisecond)
		c.wantRead(t, false, 600*time.Millisecond)
		c.wantRead(t, false, 0)
	})
}
