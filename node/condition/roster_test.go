package condition_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	lbroster "github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/registry"
)

func TestReceiversAreTheInstancesThatABalancerCalls(t *testing.T) {
	random := testutil.NewRand(t)
	versions := []string{"1", "2", "3", ""}
	reasons := map[api.IdleReason]bool{}
	for range 150 {
		withCluster(t, func(c *cluster) {
			policy := registry.Policy{Service: "shop", Access: &registry.Access{Enforce: random.IntN(5) == 0}}
			if random.IntN(3) == 0 {
				policy.Split = registry.Split{"1": float64(50 + 50*random.IntN(2)), "2": 0}
			} else {
				policy.AutoRollout = new(registry.Duration(time.Hour))
			}
			c.register("shop", "i0", version("1"))
			c.setPolicy(policy)
			for range 6 {
				id, v := fmt.Sprint("i", random.IntN(4)), versions[random.IntN(len(versions))]
				c.register("shop", id, version(v), func(i *registry.Instance) {
					i.Port, i.Identity = 1+random.IntN(5), random.IntN(4) > 0
				})
				switch random.IntN(6) {
				case 0:
					c.setHealth("shop", id, registry.Unhealthy)
				case 1, 2:
					abort := fsm.RolloutChange{Service: "shop", Version: v, Action: api.RolloutAbort}
					_, _ = c.leader.Node.ChangeRollout(c.Context(), node.Caller{}, abort, 0) // It may have no rollout.
				}
			}

			got := c.list(condition.Query{}).Services[0]
			if want := c.calledInstances("shop"); !slices.Equal(got.Receivers, want) || got.Receiving != len(want) {
				t.Fatalf("got %+v, but a balancer calls %q", got, want)
			}
			for _, reason := range got.Idle {
				reasons[reason] = true
			}
		})
	}
	if len(reasons) != 4 {
		t.Errorf("the test has seen only the reasons %v", reasons)
	}
}

func (c *cluster) calledInstances(service string) []string {
	balancer, err := lb.New("round-robin", nil)
	c.must(nil, err)
	defer balancer.Close()
	state := c.leader.Machine.Catalog().State()
	snapshot := registry.Snapshot{Service: service, Index: state.Index(), Policy: state.Policy(service)}
	for i := range state.Service(service).Instances() {
		snapshot.Instances = append(snapshot.Instances, *i)
	}
	s := balancer.Service(service)
	s.SetSnapshot(lbroster.Share(snapshot, nil))
	called := map[string]bool{}
	for range 1000 { // The smallest share is 5%.
		if call, err := s.Acquire(c.Context(), lb.Query{}); err == nil {
			called[call.Instance().ID] = true
			call.Done(lb.Outcome{Result: lb.Neutral})
		}
	}
	return slices.Sorted(maps.Keys(called))
}
