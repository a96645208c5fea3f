package catalog

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
)

// RetainedMaintenance is the maintenance of a deregistered instance. It continues if the instance
// is registered again in time, so that the restart of an application does not undo the decision of
// an operator.
type RetainedMaintenance struct {
	Service, ID string
	Reason      string
	Until       registry.Time
	By          string // see [registry.Instance.MaintenanceBy]
}

// retainedMaintenanceBytes estimates the memory of a [RetainedMaintenance] without its strings.
const retainedMaintenanceBytes = 96

// size estimates the memory of the maintenance; see package memlimit.
func (m *RetainedMaintenance) size() int {
	return retainedMaintenanceBytes + len(m.Service) + len(m.ID) + len(m.Reason) + len(m.By)
}

// compare orders retained maintenances by service and ID.
func (m *RetainedMaintenance) compare(other *RetainedMaintenance) int {
	return cmp.Or(strings.Compare(m.Service, other.Service), strings.Compare(m.ID, other.ID))
}

// Retained returns the retained maintenances, sorted by service and ID. Some may have ended: only
// operations remove them, so that all nodes have the same state. Do not change the result.
func (s *State) Retained() []*RetainedMaintenance { return s.retained }

// SetClient sets the client of the following operations, for [registry.Instance.MaintenanceBy].
func (t *Txn) SetClient(client string) { t.client = client }

// RestoreRetained sets the retained maintenances of a snapshot or checkpoint. They must be sorted.
func (t *Txn) RestoreRetained(all []*RetainedMaintenance) {
	t.next.retained = all
	t.next.hashes.maintenances = codec.Hash{}
	for _, m := range all {
		t.next.hashes.maintenances.AddAll(m.hash())
	}
}

// findRetained returns the position of the target of an operation among the retained maintenances.
func (t *Txn) findRetained(op operation.Operation) (position int, found bool) {
	service, id := op.Target()
	return sort.Find(len(t.next.retained), func(n int) int {
		return (&RetainedMaintenance{Service: service, ID: id}).compare(t.next.retained[n])
	})
}

// retainedFor returns the retained maintenance of the target of an operation, or nil.
func (t *Txn) retainedFor(op operation.Operation) *RetainedMaintenance {
	if n, found := t.findRetained(op); found && t.now < t.next.retained[n].Until {
		return t.next.retained[n]
	}
	return nil
}

// completeMaintenance records which client starts a maintenance. If the instance is new, it gets
// the maintenance that was retained for it.
func (t *Txn) completeMaintenance(op operation.Operation, old, next *registry.Instance) {
	if set, _ := op.(operation.SetMaintenance); set.Maintenance.Enabled && next != old {
		next.MaintenanceBy = t.client
	}
	if old != nil || next == nil {
		return
	}
	if m := t.retainedFor(op); m != nil {
		next.Maintenance = registry.Maintenance{Enabled: true, Reason: m.Reason}
		next.MaintenanceBy = m.By
	}
}

// endsRetained reports whether an operation ends the maintenance of an instance that is not
// registered.
func (t *Txn) endsRetained(op operation.Operation) bool {
	set, ok := op.(operation.SetMaintenance)
	if !ok || set.Maintenance.Enabled {
		return false
	}
	return t.retainedFor(op) != nil
}

// retainsMaintenance reports whether the maintenance of an instance outlasts its deregistration.
// That is true only for the instance's own maintenance, and never for an instance of Consul's API.
func retainsMaintenance(i *registry.Instance) bool {
	hasOwnMaintenance := i.Maintenance.Enabled && i.Maintenance.Host == ""
	return hasOwnMaintenance && i.Consul == nil
}

// updateRetained retains the maintenance of a removed instance. For a created instance, it removes
// the retained maintenance, which the instance has taken over unless it had ended.
func (t *Txn) updateRetained(c operation.Change) {
	switch {
	case c.Old == nil:
		t.release(c.Op)
	case c.New == nil && retainsMaintenance(c.Old):
		// The strings are copied, because a substring would keep the whole registration in memory.
		m := &RetainedMaintenance{
			Service: strings.Clone(c.Old.Service),
			ID:      strings.Clone(c.Old.ID),
			Reason:  strings.Clone(c.Old.Maintenance.Reason),
			Until:   t.now + registry.Time(registry.MaintenanceRetention.Milliseconds()),
			By:      strings.Clone(c.Old.MaintenanceBy),
		}
		n, _ := t.findRetained(c.Op)
		t.ownRetained()
		t.next.retained = slices.Insert(t.next.retained, n, m)
		t.next.hashes.maintenances.AddAll(m.hash())
		t.limitRetained()
	}
}

// limitRetained removes retained maintenances until they fit into the size limit. It first removes
// the maintenances that have ended, and then the oldest maintenance of the client that holds the
// most bytes.
//
// Below the limit, even a maintenance that has ended stays. If the time alone decided, a leader
// whose clock is ahead would remove all maintenances permanently.
func (t *Txn) limitRetained() {
	size := 0
	for _, m := range t.next.retained {
		size += m.size()
	}

	byEnd := func(a, b *RetainedMaintenance) int { return cmp.Compare(a.Until, b.Until) }
	for size > memlimit.Maintenances.Bytes(t.Len()) {
		first := slices.MinFunc(t.next.retained, byEnd)
		if t.now < first.Until {
			first = oldestOfLargestClient(t.next.retained)
		}
		t.removeRetained(first)
		size -= first.size()
	}
}

// oldestOfLargestClient finds the client whose maintenances have the most bytes, and returns its
// maintenance that ends first.
func oldestOfLargestClient(all []*RetainedMaintenance) (oldest *RetainedMaintenance) {
	held := map[string]int{}
	for _, m := range all {
		held[m.By] += m.size()
	}
	clients := slices.Sorted(maps.Keys(held)) // If two hold the same bytes, all nodes must choose the same client.
	largest := slices.MaxFunc(clients, func(a, b string) int { return cmp.Compare(held[a], held[b]) })
	for _, m := range all {
		if m.By != largest {
			continue
		}
		if oldest == nil || m.Until < oldest.Until {
			oldest = m
		}
	}
	return oldest
}

// release removes the retained maintenance of the target of an operation.
func (t *Txn) release(op operation.Operation) {
	if n, found := t.findRetained(op); found {
		t.removeRetained(t.next.retained[n])
	}
}

// ownRetained copies the list of retained maintenances before the transaction first changes it,
// because earlier states share the list.
func (t *Txn) ownRetained() {
	if !t.ownsRetained {
		t.next.retained = slices.Clone(t.next.retained)
		t.ownsRetained = true
	}
}

// removeRetained removes a retained maintenance.
func (t *Txn) removeRetained(m *RetainedMaintenance) {
	t.ownRetained()
	t.next.retained = slices.DeleteFunc(t.next.retained, func(other *RetainedMaintenance) bool { return other == m })
	t.next.hashes.maintenances.RemoveAll(m.hash())
}

func (m *RetainedMaintenance) fields(c *codec.Coder) {
	codec.String(c, 1, "service", &m.Service)
	codec.String(c, 2, "id", &m.ID)
	codec.String(c, 3, "reason", &m.Reason)
	codec.Number(c, 4, "until", &m.Until)
	codec.String(c, 5, "by", &m.By)
}

func (m *RetainedMaintenance) hash() codec.Hash {
	return sha256.Sum256(codec.Append([]byte("#maintenance\x00"), m.fields))
}
