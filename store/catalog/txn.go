package catalog

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/sortedmap"
	"github.com/musterhq/muster/registry"
)

// Txn creates the next version of a [State]. It applies any number of operations at any number of
// indexes, and its cost depends only on what it changes. A Txn must not be used concurrently. After
// Commit, only ChangesFrom and Changed may be called.
type Txn struct {
	base     *State
	next     State // without the changed services
	services map[string]*Service
	changes  []operation.Change
	now      registry.Time

	changedPolicies []string // the names of the services whose policies have changed

	client       string
	ownsRetained bool // next.retained is a copy
	ownsLookups  bool // next.lookups is a copy
}

// Txn returns a transaction on the state, which itself does not change.
func (s *State) Txn() *Txn {
	return &Txn{base: s, next: *s, services: map[string]*Service{}}
}

// Apply applies valid operations at one index: all of them, or none if one fails. If there are
// several operations, the error is an [operation.Error]. Operations must have different targets, so
// that two versions of an instance never share an index.
func (t *Txn) Apply(index uint64, ops ...operation.Operation) ([]operation.Result, error) {
	if err := ValidateTargets(ops); err != nil {
		return nil, err
	}

	// Compute all changes before the first one is stored, so that an error leaves the transaction
	// as it was.
	changes := make([]operation.Change, len(ops))
	at := registry.Revision{Index: index, Time: t.now}
	for n, op := range ops {
		if t.endsRetained(op) {
			continue
		}
		service, id := op.Target()
		old := t.Instance(service, id)
		next, err := op.Next(old, at)
		if err != nil {
			return nil, operation.ErrorAt(n, ops, err)
		}
		t.completeMaintenance(op, old, next)
		changes[n] = operation.Change{Old: old, New: next, Op: op}
	}
	if err := t.checkHosts(changes); err != nil {
		return nil, err
	}

	t.SetIndex(index)
	results := make([]operation.Result, len(ops))
	for n, c := range changes {
		if c.Op == nil { // The operation ends a retained maintenance.
			service, id := ops[n].Target()
			results[n].Instance = &registry.Instance{Service: service, ID: id}
			t.release(ops[n])
			continue
		}
		if c.Old == c.New {
			results[n].Instance = c.New
			continue
		}
		if c.Visible() {
			c.New = t.onItsHost(c, at)
		}
		results[n] = operation.Result{Instance: c.Instance(), Created: c.Old == nil, Changed: c.Visible()}
		t.applyChange(c, index)
	}

	for _, c := range changes {
		if c.Old != c.New {
			t.followHost(c, at)
		}
	}
	return results, nil
}

func (t *Txn) applyChange(c operation.Change, index uint64) {
	t.updateRetained(c)
	t.changes = append(t.changes, c)
	s, old := t.store(c, encode(c.New))
	if c.Visible() {
		s.index = max(s.index, index)
		s.changedAt = t.now
		t.hashService(s)
		t.logChange(s, c.Instance().ID, old)
	}

	isFirstInstance := c.Old == nil && s.len == 1
	if isFirstInstance && s.policy != nil {
		// Watchers get the policy only with a snapshot; see policy_table.go.
		t.resetChangeLog(s, index)
	}
}

// ValidateTargets returns an [operation.Error] if two operations change the same instance.
func ValidateTargets(ops []operation.Operation) error {
	if len(ops) <= 1 {
		return nil
	}
	type target struct{ service, id string }
	first := make(map[target]int, len(ops))
	for n, op := range ops {
		service, id := op.Target()
		key := target{service: service, id: id}
		if earlier, ok := first[key]; ok {
			const format = "duplicate target: operation %d also modifies instance %q of service %q"
			reason := fmt.Sprintf(format, earlier, id, service)
			return operation.ErrorAt(n, ops, &registry.InvalidError{Field: "operations", Reason: reason})
		}
		first[key] = n
	}
	return nil
}

// SetIndex raises the index of the state, and never lowers it.
// Call it for log entries that change no instance.
func (t *Txn) SetIndex(index uint64) { t.next.index = max(t.next.index, index) }

// SetTime sets the time of the following operations, for [registry.Instance.StatusSince] and the
// other times of an instance. Operations, [Txn.Restore] and [Txn.RestoreServiceIndex] also use it
// for [Service.ChangedAt].
func (t *Txn) SetTime(now time.Time) { t.now = registry.TimeOf(now) }

// Instance returns the current version of an instance in the transaction, or nil if it does not
// exist.
func (t *Txn) Instance(service, id string) *registry.Instance {
	if s := t.current(service); s != nil {
		return s.Get(id)
	}
	return nil
}

// current returns the current version of a service in the transaction, or nil.
func (t *Txn) current(name string) *Service {
	if s := t.services[name]; s != nil {
		return s
	}
	return t.base.Service(name)
}

// Len returns the current number of instances in the transaction.
func (t *Txn) Len() int { return t.next.instances }

// HealthyCopies returns how many discoverable copies from other sites a service has in the
// transaction.
func (t *Txn) HealthyCopies(service string) int {
	if s := t.current(service); s != nil {
		return s.healthyCopies
	}
	return 0
}

// ChangesFrom yields the changes of [Txn.Apply] in order, without the first n.
func (t *Txn) ChangesFrom(n int) iter.Seq[operation.Change] { return slices.Values(t.changes[n:]) }

// Changed returns the sorted names of the services with visible changes, for [Catalog.Publish].
func (t *Txn) Changed() []string {
	names := make(map[string]struct{}, len(t.services))
	for _, c := range t.changes {
		if c.Visible() {
			names[c.Instance().Service] = struct{}{}
		}
	}
	for _, service := range t.changedPolicies {
		names[service] = struct{}{}
	}
	return slices.Sorted(maps.Keys(names))
}

// Restore stores an instance as it is, for the restore of a backup. Its service has at least the
// index of the instance afterwards. The change log needs a call of [Txn.FinishRestore] in the same
// transaction.
func (t *Txn) Restore(i *registry.Instance) {
	s, _ := t.store(operation.Change{Old: t.Instance(i.Service, i.ID), New: i}, encode(i))
	t.restoreService(s, i.ModifyIndex)
}

func (t *Txn) restoreService(s *Service, index uint64) {
	s.changedAt = t.now
	t.resetChangeLog(s, index)
	t.hashService(s)
}

// RestoreServiceIndex raises the index of a service that has instances, and never lowers it. The
// index of a service can be higher than the indexes of all its instances, because the last change
// may have removed an instance.
func (t *Txn) RestoreServiceIndex(service string, index uint64) {
	if t.current(service) != nil {
		t.restoreService(t.service(service), index)
	}
}

// FinishRestore sets the index of the restored state.
// Its change log begins there, because earlier changes are unknown.
func (t *Txn) FinishRestore(index uint64) {
	t.SetIndex(index)
	log := &t.next.log
	log.floor = max(log.floor, index)
	log.changed = changeLog[string]{floor: log.floor}
}

// Commit returns the next state.
func (t *Txn) Commit() *State {
	next := t.next
	next.encodings = new(encodings)
	if len(t.services) == 0 {
		return &next
	}
	changed := slices.SortedFunc(maps.Values(t.services), byIndex)

	next.services = next.services.Clone()
	next.log.tombstones = next.log.tombstones.Clone()
	for _, s := range changed {
		if s.len == 0 {
			next.services.Delete(s.name)
			next.log.tombstones.Set(s.name, s)
		} else if _, existed := next.services.Set(s.name, s); !existed {
			next.log.tombstones.Delete(s.name)
		}
		if old := t.base.serviceOrTombstone(s.name); old == nil || old.index < s.index {
			next.log.serviceChanged(s, t.base.services.Len())
		}
	}

	next.changed = max(next.changed, changed[len(changed)-1].index)
	next.limitTombstones()
	next.limitChangeLogs()
	return &next
}

// service returns the next version of a service. The transaction may change it until the commit.
func (t *Txn) service(name string) *Service {
	s := t.services[name]
	if s != nil {
		return s
	}
	if old := t.base.serviceOrTombstone(name); old != nil {
		s = &Service{serviceInfo: old.serviceInfo, instances: old.instances.Clone()}
		s.decoded.Store(old.decoded.Load())
	} else {
		s = &Service{instances: sortedmap.New[record]()}
		s.name = strings.Clone(name) // A substring would keep the whole registration in memory.
		s.changes.floor = t.base.log.floor
		s.policy = t.Policy(name)
	}
	t.services[name] = s
	return s
}

// store makes r the record of the changed instance, or removes the instance if c.New is nil. It
// returns the service and the previous record. It keeps no pointer to c.Old and c.New, which may be
// outlines; see [Service.Outlines].
func (t *Txn) store(c operation.Change, r record) (s *Service, old record) {
	s = t.service(c.Instance().Service)
	t.next.instances -= s.len
	s.count(c.Old, -1)
	s.count(c.New, 1)
	t.next.instances += s.len

	if c.New != nil {
		t.next.hashes.instances.AddAll(r.hash())
		old, _ = s.instances.Set(r.part(c.New.ID), r)
	} else {
		old, _ = s.instances.Delete(c.Old.ID)
	}
	t.next.hashes.instances.RemoveAll(old.hash())

	t.updateLookups(c)
	t.resize(s, instanceSize(c.New, r)-instanceSize(c.Old, old))
	return s, old
}

// count adds an instance to the counters of the service if by is 1, and removes it if by is -1.
// It ignores nil.
func (s *serviceInfo) count(i *registry.Instance, by int) {
	if i == nil {
		return
	}
	s.len += by
	s.checksum += uint32(by) * api.InstanceChecksum(i)
	if i.Discoverable() {
		s.healthy += by
	}
	if sitecopy.Serves(i) {
		s.healthyCopies += by
	}
	if i.Preserved() {
		s.preserved += by
	}
	if i.Lease != nil {
		s.leases += by
	}
	if i.Expired {
		s.expired += by
	}
	if len(i.Checks) > 0 {
		s.checked += by
	}
}
