package diagnosis

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
)

// followedNodes is a cluster of three nodes, whose health a test sets.
type followedNodes struct {
	*followed
	view    api.Cluster
	viewErr error
}

// followNodes starts a follower while n3 has some health.
func followNodes(t *testing.T, health string) *followedNodes {
	t.Helper()
	c := &followedNodes{followed: newFollowed(t), view: api.Cluster{Leader: "n1", Writes: api.Writes{Available: true}}}
	for _, name := range []string{"n1", "n2", "n3"} {
		c.view.Nodes = append(c.view.Nodes, api.Node{ID: name, RaftID: "R" + name, Health: api.NodeHealthy})
	}
	c.set(health, 0)
	nodes := new(nodeObserver)
	observe := func(_ context.Context, tracked []subject) (map[subject]state, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.viewErr != nil {
			return nil, c.viewErr
		}
		return nodes.statesOf(c.view, tracked), nil
	}
	c.observers = []observer{{topic: "the nodes", observe: observe}}
	c.start(apiclient.TransitionQuery{})
	time.Sleep(time.Millisecond)
	return c
}

// set gives n3 a health, and lets time pass.
func (c *followedNodes) set(health string, d time.Duration) {
	c.change(func() {
		c.view.Nodes[2].Health = health
		c.view.FailureTolerance = 0
		if health == api.NodeHealthy {
			c.view.FailureTolerance = 1
		}
	})
	time.Sleep(d)
}

const (
	intolerant = "; the cluster cannot tolerate another node failure"
	n3IsLost   = "node  node n3 is unreachable" + intolerant
	n3IsBack   = "resolved  node n3 is healthy again; the cluster can tolerate 1 node failure"
	held       = shortHold + 2*followInterval
)

func TestFollowReportsALostNodeAndItsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := followNodes(t, api.NodeUnreachable)
		time.Sleep(held)
		c.want(n3IsLost)
		c.set(api.NodeStopped, time.Hour) // Another node responds, and remembers a stop.
		c.set(api.NodeCatchingUp, time.Minute)
		c.want()
		c.set(api.NodeHealthy, held)
		c.want(n3IsBack)

		c.set(api.NodeUnreachable, held)
		c.change(func() { c.view.Nodes = c.view.Nodes[:2] })
		time.Sleep(flapFactor * held)
		c.want(n3IsLost, "resolved  node n3 is no longer a member"+intolerant)
	})
}

func TestFollowIsSilentAboutRestartsAndBlips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := followNodes(t, api.NodeHealthy)
		for range 5 {
			c.set(api.NodeStopped, 2*time.Minute)
			c.set(api.NodeUnreachable, 4*time.Second)
			c.set(api.NodeCatchingUp, 30*time.Second)
			c.set(api.NodeHealthy, 4*time.Second)
			c.set(api.NodeUnreachable, 10*time.Second)
			c.set(api.NodeHealthy, 4*time.Second)
		}
		c.want()
		c.set(api.NodeStopped, longHold+followInterval)
		c.want("node  node n3 was stopped and has not come back" + intolerant)
	})
}

func TestFollowReportsANodeAboutWhichTheOthersDisagree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := followNodes(t, api.NodeHealthy)
		for range 100 {
			c.set(api.NodeUnreachable, followInterval)
			c.set(api.NodeStopped, followInterval)
		}
		c.want(n3IsLost)
	})
}

func TestFollowThinsOutFlapping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := followNodes(t, api.NodeHealthy)
		for range 100 {
			c.set(api.NodeUnreachable, 30*time.Second)
			c.set(api.NodeHealthy, 2*time.Minute)
		}
		c.want(n3IsLost, n3IsBack, n3IsLost, n3IsBack, n3IsLost)
		time.Sleep(maxFlapHold)
		c.want(n3IsBack)

		time.Sleep(flapMemory)
		c.set(api.NodeUnreachable, held)
		c.set(api.NodeHealthy, held)
		c.want(n3IsLost, n3IsBack)
	})
}

func TestFollowResolvesNothingWithoutEvidence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := followNodes(t, api.NodeUnreachable)
		time.Sleep(held)
		c.want(n3IsLost)

		c.change(func() {
			c.view.Leader = ""
			c.view.Nodes = slices.Clone(c.view.Nodes[:1])
		})
		time.Sleep(time.Hour)
		c.want()

		c.change(func() { c.viewErr = fault.ErrTimeout })
		time.Sleep(time.Hour)
		c.want("cluster  cannot follow the nodes: " + fault.ErrTimeout.Error())
		c.change(func() { c.viewErr = nil })
		time.Sleep(held)
		c.want("resolved  following the nodes again")
	})
}
