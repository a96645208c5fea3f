package operation_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func leased() registry.Instance {
	return sample.Instance(func(i *registry.Instance) {
		i.Lease = &registry.Lease{TTL: registry.Duration(time.Minute)}
	})
}

func leaseAt(index uint64) operation.LeaseName {
	return operation.LeaseName{Service: "payments", ID: "p1", Index: index}
}

func TestLeaseExpiresAndRevives(t *testing.T) {
	expired, result := apply(t, stateAfter(t, sample.Register(leased())), operation.ExpireLease{LeaseName: leaseAt(1)})
	i := result.Instance
	if !result.Changed || !i.Expired || i.Status != registry.Unhealthy || i.ModifyIndex != 2 || i.LeaseIndex != 1 {
		t.Errorf("expired: %+v; want an unhealthy instance at index 2 with lease 1", result)
	}
	for _, c := range []struct {
		op          operation.Operation
		incarnation uint64
	}{
		{operation.ReviveLease{LeaseName: leaseAt(1)}, 1},
		{sample.Register(leased()), 3}, // It can be another process.
	} {
		_, result = apply(t, expired, c.op)
		i = result.Instance
		if !result.Changed || i.Expired || i.Status != registry.Healthy ||
			i.ModifyIndex != 3 || i.LeaseIndex != 3 || i.Incarnation != c.incarnation {
			t.Errorf("revived by %T: %+v; want a healthy instance at index 3 with incarnation %d", c.op, result,
				c.incarnation)
		}
	}
	s, result := apply(t, expired, operation.DeregisterExpired{LeaseName: leaseAt(1)})
	if !result.Changed || s.Len() != 0 {
		t.Errorf("deregistered: %+v; want the instance removed", result)
	}
}

func TestRepeatedRegistrationRenewsLeaseWithoutNotification(t *testing.T) {
	_, result := apply(t, stateAfter(t, sample.Register(leased())), sample.Register(leased()))
	if i := result.Instance; result.Changed || i.LeaseIndex != 2 || i.ModifyIndex != 1 {
		t.Errorf("got %+v; want lease 2 and no visible change", result)
	}
	withoutLease := sample.Register(sample.Instance())
	if _, result := apply(t, stateAfter(t, withoutLease), withoutLease); result.Instance.LeaseIndex != 0 {
		t.Errorf("without a lease: got %+v; want lease index 0", result)
	}
}

// An operation on a lease may be applied late, twice, or after the instance has another lease.
func TestOutdatedLeaseOperationsHaveNoEffect(t *testing.T) {
	running := stateAfter(t, sample.Register(leased()))
	expired := stateAfter(t, sample.Register(leased()), operation.ExpireLease{LeaseName: leaseAt(1)})
	renewed := stateAfter(t, sample.Register(leased()), sample.Register(leased()))
	noLease := stateAfter(t, sample.Register(leased()), sample.Register(sample.Instance()))
	for name, c := range map[string]struct {
		state *catalog.State
		op    operation.Operation
	}{
		"expire an earlier lease":         {renewed, operation.ExpireLease{LeaseName: leaseAt(1)}},
		"expire an expired lease":         {expired, operation.ExpireLease{LeaseName: leaseAt(1)}},
		"expire a removed lease":          {noLease, operation.ExpireLease{LeaseName: leaseAt(1)}},
		"expire without a lease":          {noLease, operation.ExpireLease{LeaseName: leaseAt(0)}},
		"expire without an instance":      {catalog.NewState(), operation.ExpireLease{LeaseName: leaseAt(1)}},
		"revive a running lease":          {running, operation.ReviveLease{LeaseName: leaseAt(1)}},
		"revive another lease":            {expired, operation.ReviveLease{LeaseName: leaseAt(7)}},
		"revive without an instance":      {catalog.NewState(), operation.ReviveLease{LeaseName: leaseAt(1)}},
		"deregister with a running lease": {running, operation.DeregisterExpired{LeaseName: leaseAt(1)}},
		"deregister with another lease":   {expired, operation.DeregisterExpired{LeaseName: leaseAt(7)}},
		"deregister without an instance": {
			catalog.NewState(), operation.DeregisterExpired{LeaseName: leaseAt(1)},
		},
		"deregister after the lease was removed": {noLease, operation.DeregisterExpired{LeaseName: leaseAt(1)}},
	} {
		after, result := apply(t, c.state, c.op)
		before, _ := c.state.Instance("payments", "p1")
		if now, _ := after.Instance("payments", "p1"); !reflect.DeepEqual(now, before) || result.Changed ||
			result.Created {
			t.Errorf("%s: %+v became %+v; want no change", name, before, now)
		}
	}
}
