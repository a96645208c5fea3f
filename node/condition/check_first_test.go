package condition_test

import (
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node/condition"
)

func withChain(t *testing.T, test func(*cluster)) {
	withCluster(t, func(c *cluster) {
		for _, service := range []string{"web", "orders", "payments", "bank"} {
			c.register(service, "a")
		}
		test(c)
	})
}

// Each service of a chain reports at its own time, so the failures of payments reach the nodes in any order.
func TestTheCauseIsNamedFromTheFirstFailureToTheLast(t *testing.T) {
	random := testutil.NewRand(t)
	for range 15 {
		withChain(t, func(c *cluster) {
			chain := []string{"edge", "web", "orders", "payments", "bank"}
			phases := []int{random.IntN(5), random.IntN(5), random.IntN(5), random.IntN(5)}
			begin, end, perSecond := 60+random.IntN(5), 90+random.IntN(30), uint64(1+random.IntN(20))
			failed, named := make([]uint64, len(phases)), 0
			for second := range 200 {
				for n, phase := range phases {
					if second >= begin && second < end && chain[n+1] != "bank" {
						failed[n] += perSecond
					}
					if second%5 == phase {
						c.report(calls(chain[n], chain[n+1], 100, failed[n]))
						failed[n] = 0
					}
				}
				list := c.list(condition.Query{})
				isTrouble := list.Counts[api.ConditionWorking] < 4
				switch first := list.CheckFirst; {
				case first == "payments":
					named++
				case first != "", second > begin+15 && isTrouble:
					t.Fatalf("at %d s of a failure from %d to %d s: check %q first; phases %d",
						second, begin, end, first, phases)
				}
				time.Sleep(time.Second)
			}
			if named == 0 {
				t.Error("payments was never named")
			}
		})
	}
}

func TestCheckFirst(t *testing.T) {
	for name, test := range map[string]struct {
		reports  []api.CallReport
		want     string
		causedBy []string // of orders
	}{
		"nothing fails": {[]api.CallReport{calls("web", "orders", 100, 0)}, "", nil},
		"a stray failure of a callee explains nothing": {[]api.CallReport{
			calls("web", "orders", 100, 50), calls("orders", "payments", 100, 2),
		}, "orders", nil},
		"a stray failure of another callee": {[]api.CallReport{
			calls("web", "orders", 100, 50), calls("orders", "payments", 100, 50), calls("orders", "bank", 100, 2),
		}, "payments", []string{"payments"}},
		"the callee fails only for this caller": {[]api.CallReport{
			calls("web", "orders", 100, 50), calls("orders", "payments", 100, 50), calls("job", "payments", 99_000, 0),
		}, "payments", []string{"payments"}},
		"the callee is not registered": {[]api.CallReport{
			calls("web", "orders", 100, 100), calls("orders", "stock", 100, 100),
		}, "stock", []string{"stock"}},
		"two services call each other": {[]api.CallReport{
			calls("payments", "orders", 100, 50), calls("orders", "payments", 100, 50),
		}, "orders", []string{"payments"}},
		"a failure that spreads comes before one that does not": {[]api.CallReport{
			calls("web", "orders", 100, 5), calls("orders", "payments", 100, 5), calls("job", "bank", 100, 50),
		}, "payments", []string{"payments"}},
		"a service that fails all its calls comes first": {[]api.CallReport{
			calls("web", "orders", 100, 5), calls("orders", "payments", 100, 5), calls("job", "bank", 100, 100),
		}, "bank", []string{"payments"}},
	} {
		t.Run(name, func(t *testing.T) {
			withChain(t, func(c *cluster) {
				for range 3 {
					c.report(test.reports...)
					time.Sleep(interval)
				}
				list := c.list(condition.Query{OmitPlain: true})
				find := func(name string) (s api.ServiceCondition) {
					for _, listed := range list.Services {
						if listed.Service == name {
							s = listed
						}
					}
					return s
				}
				if list.CheckFirst != test.want || (find(test.want).Message == "") != (test.want == "") {
					t.Errorf("got %+v, want to check %q first, with a message", list, test.want)
				}
				if got := find("orders").CausedBy; !slices.Equal(got, test.causedBy) {
					t.Errorf("the failures of orders are caused by %q, want %q", got, test.causedBy)
				}
			})
		})
	}
}
