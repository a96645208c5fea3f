package lb_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// setLeases gives a service instances with a TTL of 15 s.
func setLeases(s *lb.Service, count int, expired bool) {
	list := instances(count)
	for n := range list {
		list[n].Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
		if list[n].Expired = expired; expired {
			list[n].Status = registry.Unhealthy
		}
	}
	s.SetSnapshot(roster.Share(registry.Snapshot{Instances: list}, nil))
	synctest.Wait()
}

// The port was closed, and by the expiry it accepts connections again.
func TestInstanceIsNotKeptIfItsPortWasClosed(t *testing.T) {
	for untilExpiry, wantKept := range map[time.Duration]int{14 * time.Second: 0, time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			s := newBalancer(t, "adaptive", nil).Service("payments")
			setLeases(s, 1, false)
			time.Sleep(time.Second)
			call := acquire(t, s)
			call.Done(lb.Outcome{Err: &net.OpError{Op: "dial", Err: errDown}})
			countCalls(t, s, 1)
			time.Sleep(untilExpiry)
			setLeases(s, 1, true)
			if kept := len(s.Endpoints()); kept != wantKept {
				t.Errorf("%d instances are kept that have failed %v before their expiry", kept, untilExpiry)
			}
		})
	}
}

func TestKeptInstancesAreProbedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probes atomic.Int64
		probe := lb.WithProbe(func(_ context.Context, i *registry.Instance) (failed bool) {
			probes.Add(1)
			return number(i.ID)%2 == 0
		})
		s := newBalancer(t, "adaptive", nil, probe).Service("payments")
		setLeases(s, 100, false)
		if !s.Listed("i0001") {
			t.Error("a healthy instance is not listed")
		}
		for range 3 {
			setLeases(s, 100, true)
		}
		if kept := len(s.Endpoints()); kept != 50 || probes.Load() != 100 || s.Listed("i0001") {
			t.Errorf("%d instances are kept after %d probes; listed: %v", kept, probes.Load(), s.Listed("i0001"))
		}
		s.ConnectionLost("i0001")
		if kept := len(s.Endpoints()); kept != 49 {
			t.Errorf("%d instances are kept after the machine of one was lost", kept)
		}
	})
}
