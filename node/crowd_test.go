package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

func TestLeasesWaitWhileManyClientsConnect(t *testing.T) {
	for name, test := range map[string]struct {
		perSecond, seconds int // of new connections
		closed             bool
		transferAt         int // the second in which the leader changes
		expiry             int // in seconds, give or take the interval of the reports
	}{
		"few clients":       {perSecond: 4, seconds: 30, expiry: 15},
		"short connections": {perSecond: 32, seconds: 30, closed: true, expiry: 15},
		"many clients":      {perSecond: 32, seconds: 24, expiry: 24 + 30 + 15},
		"ever more clients": {perSecond: 32, seconds: 300, expiry: 120 + 15},
		"a new leader":      {perSecond: 32, seconds: 24, transferAt: 60, expiry: 24 + 30 + 15},
	} {
		for _, atLeader := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", at the leader: ", atLeader), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, pipes := newCluster(t), new(memnet.Network)
					time.Sleep(10*time.Minute + 200*time.Millisecond) // The nodes need not have just started.
					crowded := c.follower
					if atLeader {
						crowded = c.leader
					}
					listener := crowded.Node.LimitConnections(pipes.Listen())
					defer listener.Close()
					registerAndRenew(t, c.leader)

					for second := 1; second <= test.expiry+3; second++ {
						time.Sleep(time.Second)
						for n := 0; n < test.perSecond && second <= test.seconds; n++ {
							//nolint:errcheck // After an error, Accept blocks.
							go pipes.DialContext(t.Context(), "tcp", listener.Addr().String())
							if conn, err := listener.Accept(); err == nil && test.closed {
								_ = conn.Close()
							}
						}
						if second == test.transferAt {
							c.SetLeader(c.follower)
						}
						i, _ := c.leader.Machine.Catalog().State().Instance("web", "a")
						isAboutToExpire := second >= test.expiry && second < test.expiry+3
						if !isAboutToExpire && i.Expired != (second > test.expiry) {
							t.Fatalf("expired is %t after %d s, want it after %d s", i.Expired, second, test.expiry)
						}
					}
				})
			})
		}
	}
}

// registerAndRenew registers web/a with a TTL of 15 s, and sends its only heartbeat.
func registerAndRenew(t *testing.T, m *memlog.Member) {
	t.Helper()
	i := registry.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
	i.Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
	write(t, m, 0, operation.Register{Instance: i})
	if err := m.Node.HeartbeatOne(t.Context(), node.Caller{}, api.Heartbeat{Service: "web", ID: "a"}); err != nil {
		t.Fatal(err)
	}
}
