package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

func TestNewLeaderWaitsWhileClientsReconnect(t *testing.T) {
	for name, test := range map[string]struct {
		perSecond, seconds int // of new connections
		closed, renewed    bool
		expiry             int // in seconds
	}{
		"few clients":       {perSecond: 4, seconds: 30, expiry: 15},
		"short connections": {perSecond: 32, seconds: 30, closed: true, expiry: 15},
		"many clients":      {perSecond: 32, seconds: 24, expiry: 24 + 30 + 15},
		"after a heartbeat": {perSecond: 32, seconds: 24, renewed: true, expiry: 15},
		"ever more clients": {perSecond: 32, seconds: 300, expiry: 120 + 15},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leader, pipes := newLeaderWithLease(t), new(memnet.Network)
				listener := leader.Node.LimitConnections(pipes.Listen())
				defer listener.Close()
				if test.renewed {
					request := api.HeartbeatRequest{Instances: []api.Heartbeat{{Service: "web", ID: "a"}}}
					if _, err := leader.Node.Heartbeat(t.Context(), node.Caller{}, request); err != nil {
						t.Fatal(err)
					}
				}
				for second := 1; second <= test.expiry+1; second++ {
					time.Sleep(time.Second)
					for n := 0; n < test.perSecond && second <= test.seconds; n++ {
						//nolint:errcheck // After an error, Accept blocks.
						go pipes.DialContext(t.Context(), "tcp", listener.Addr().String())
						if conn, err := listener.Accept(); err == nil && test.closed {
							_ = conn.Close()
						}
					}
					i, _ := leader.Machine.Catalog().State().Instance("web", "a")
					if second != test.expiry && i.Expired != (second > test.expiry) {
						t.Fatalf("expired is %t after %d s, want an expiry after %d s", i.Expired, second, test.expiry)
					}
				}
			})
		})
	}
}

// newLeaderWithLease returns a leader that does not know the age of the lease of web/a, whose TTL is 15 s.
func newLeaderWithLease(t *testing.T) *memlog.Member {
	log := memlog.New("cluster")
	t.Cleanup(log.Close)
	leader := log.Join("n1", "")
	i := registry.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
	i.Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
	if _, err := leader.Propose(t.Context(),
		fsm.Write{Operations: []operation.Operation{operation.Register{Instance: i}}}); err != nil {
		t.Fatal(err)
	}
	log.SetLeader(leader)
	time.Sleep(200 * time.Millisecond)
	return leader
}
