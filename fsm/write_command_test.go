package fsm

import (
	"errors"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestWriteIsAtomic(t *testing.T) {
	m := newMachine()
	both := mustApply(t, m,
		entryOf(7, writeOf(registerOp("orders", "i1", "1"), operation.Deregister{Service: "orders", ID: "missing"})))[0]
	if !errors.Is(both.err, registry.ErrInstanceNotFound) {
		t.Errorf("error %v; want ErrInstanceNotFound", both.err)
	}
	if position, ok := errors.AsType[*operation.Error](both.err); !ok || position.Position != 1 {
		t.Errorf("the error does not name the second operation: %v", both.err)
	}
	if m.Catalog().State().Len() != 0 || m.Applied() != 7 {
		t.Errorf("%d instances at index %d; want 0 at 7", m.Catalog().State().Len(), m.Applied())
	}
}

// A leader may have decided that a lease expired, but the entry is committed in the next term, whose leader has renewed
// the lease.
func TestWriteOfAnotherTermIsRefused(t *testing.T) {
	m := newMachine()
	leased := registerOp("orders", "i1", "1")
	leased.Instance.Lease = &registry.Lease{TTL: registry.Duration(time.Second)}
	mustApply(t, m, entryOf(60, writeOf(leased))) // in term 2
	expiry := operation.ExpireLease{Service: "orders", ID: "i1", Index: 60}
	decided := func(index, term uint64) (reply, *registry.Instance) {
		r := mustApply(t, m, entryOf(index, Write{Term: term, Operations: []operation.Operation{expiry}}))[0]
		i, err := m.Catalog().State().Instance("orders", "i1")
		if err != nil {
			t.Fatal(err)
		}
		return r, i
	}

	for _, term := range []uint64{1, 3} {
		if r, i := decided(60+term, term); !errors.Is(r.err, fault.ErrNoLeader) || fault.IsUnknown(r.err) || i.Expired {
			t.Errorf("decided in term %d and applied in term 2: error %v, expired: %t; want ErrNoLeader and false",
				term, r.err, i.Expired)
		}
	}
	if r, i := decided(70, 2); r.err != nil || !i.Expired || i.Status != registry.Unhealthy {
		t.Errorf("decided and applied in term 2: error %v, %+v; want an expired instance", r.err, i)
	}
}
