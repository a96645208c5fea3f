package consensus

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/store/diskspace"
)

func TestUrgentWritesUseTheReserveOfTheFullestDisk(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		const floor, commandBytes = 1 << 20, 10 << 10
		free := map[string]*atomic.Uint64{}
		c := w.startCluster(3, func(c *testConfig) {
			bytes := new(atomic.Uint64)
			bytes.Store(4 * floor)
			free[c.Name] = bytes
			c.Disk = func() diskspace.Usage {
				return diskspace.Usage{Free: bytes.Load(), Total: 1 << 30, Reserve: 8 * floor, Low: true}
			}
			c.CheckCanLead = func() error { return fault.ErrDiskFull }
		})
		leader := c.leader()
		follower := c.others(leader)[0]
		write := func(n *testNode, prefix string) error {
			data := prefix + strings.Repeat(clustertest.Padding, commandBytes-len(prefix))
			_, err := n.Propose(testContext(t), EncodedCommand{Data: []byte(data)})
			return err
		}
		for _, n := range []*testNode{leader, follower} {
			n.must(write(n, clustertest.UrgentPrefix))
			if err := write(n, "ordinary"); !errors.Is(err, fault.ErrDiskFull) {
				t.Errorf("an ordinary write at %s: %v, want ErrDiskFull", n.config.Name, err)
			}
		}

		free[follower.config.Name].Store(floor + 5*commandBytes)
		time.Sleep(2 * time.Second)
		for range 3 { // The two earlier writes still count.
			leader.must(write(leader, clustertest.UrgentPrefix))
		}
		if err := write(leader, clustertest.UrgentPrefix); !errors.Is(err, fault.ErrDiskFull) || fault.IsUnknown(err) {
			t.Errorf("a write for which a follower has no room: %v, want ErrDiskFull with a known outcome", err)
		}

		follower.stop()
		time.Sleep(5 * time.Second)
		leader.must(write(leader, clustertest.UrgentPrefix))
	})
}
