package server

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

func TestFullDisksLetInstancesLeaveAndReturn(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		registration := func(id string) operation.Register {
			i := registry.Instance{Service: "payments", ID: id, Address: "10.0.0.7", Port: 8080}
			i.Lease = &registry.Lease{TTL: registry.Duration(10 * time.Second)}
			return operation.Register{Instance: i.Normalize()}
		}
		nodes[0].submit(registration("p1"))
		for _, n := range nodes {
			n.stop()
		}
		for _, n := range nodes {
			n.conf.DiskReserve = math.MaxInt64 // All free space is a part of the reserve.
			if err := n.tryStart(); err != nil {
				t.Fatal(err)
			}
		}
		_, followers := leaderOf(t, nodes)
		follower := followers[0]
		awaitStatus := func(want registry.Status) {
			t.Helper()
			testutil.Eventually(t, 2*time.Minute, func() error {
				i, err := follower.machine.State().Registry.Instance("payments", "p1")
				if err == nil && i.Status != want {
					err = fmt.Errorf("the instance is %s, want %s", i.Status, want)
				}
				return err
			})
		}

		awaitStatus(registry.Unhealthy)
		follower.deregister("p1")
		follower.submit(registration("p1"))
		awaitStatus(registry.Healthy)

		request := node.WriteRequest{Operations: []operation.Operation{registration("new")}}
		if _, err := follower.node.Write(t.Context(), node.Caller{}, request); !errors.Is(err, fault.ErrDiskFull) {
			t.Errorf("a new instance gets the error %v, want ErrDiskFull", err)
		}
	})
}
