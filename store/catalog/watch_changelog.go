package catalog

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/sortedmap"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/memlimit"
)

// The limits of the change log. A watcher that missed more than the change log holds gets a
// snapshot instead of a delta.
const (
	// A service remembers half as many changes as it has instances, or more as long as they fit
	// into generationBytes. All services together are limited by [memlimit.ChangeLogs].
	generationBytes = 32 << 10
	minChangeBytes  = 1 << 10

	// minChangedServices is how many changed services a [State] remembers at least.
	minChangedServices = 1_024

	// maxTombstones limits the services without instances that a [State] remembers. A tombstone
	// without its change log takes less than 1 KiB.
	maxTombstones = 4_096
)

// stateLog holds the recent changes that the services themselves do not know.
type stateLog struct {
	floor      uint64
	changed    changeLog[string]       // names of services
	tombstones sortedmap.Map[*Service] // services without instances, by name
	bytes      int                     // in the logs of all services and tombstones
}

// instanceChange is a change in the change log of a [Service].
type instanceChange struct {
	id  string
	old record // empty if the instance was created
}

// InstanceDiff describes what happened to an instance since an index.
type InstanceDiff struct {
	ID string

	// Previous has all versions of the instance since the index except the current one, the newest
	// first. It includes the version that the instance had at the index.
	Previous []*registry.Instance

	// New is the current version, or nil if the instance does not exist.
	New *registry.Instance
}

// ChangeLogFloor returns the index at which the change log begins.
// The state does not know which services disappeared before this index.
func (s *State) ChangeLogFloor() uint64 { return s.log.floor }

// Tombstone returns a service that has no instances, but an index and a change log. It is nil unless
// the service has lost its last instance, or its policy has changed, after the
// [State.ChangeLogFloor].
func (s *State) Tombstone(name string) *Service {
	service, _ := s.log.tombstones.Get(name)
	return service
}

// Tombstones yields all tombstones, sorted by name; see [State.Tombstone].
func (s *State) Tombstones() iter.Seq[*Service] { return s.log.tombstones.ScanValues }

func (s *State) serviceOrTombstone(name string) *Service {
	return cmp.Or(s.Service(name), s.Tombstone(name))
}

// ChangedSince returns the services and tombstones that changed after an index, sorted by name. If
// the index is below the [State.ChangeLogFloor], services that disappeared may be missing.
func (s *State) ChangedSince(index uint64) []*Service {
	var changed []*Service
	if s.log.changed.reaches(index) {
		seen := map[string]bool{}
		for _, name := range s.log.changed.since(index) {
			if service := s.serviceOrTombstone(name); service != nil && !seen[name] {
				changed = append(changed, service)
			}
			seen[name] = true
		}
	} else {
		for _, services := range []iter.Seq[*Service]{s.Services(), s.Tombstones()} {
			for service := range services {
				if service.index > index {
					changed = append(changed, service)
				}
			}
		}
	}
	slices.SortFunc(changed, func(a, b *Service) int { return strings.Compare(a.name, b.name) })
	return changed
}

// ChangedAmong filters sorted names of services: it returns the ones that may have changed after an
// index. Its cost depends on the number of changes or of names, whichever is smaller.
func (s *State) ChangedAmong(names []string, index uint64) []string {
	if index < s.log.floor || !s.log.changed.reaches(index) {
		return names
	}
	var changed []string
	steps := len(names)
	for _, name := range s.log.changed.since(index) {
		steps--
		if steps < 0 {
			return names
		}
		if _, found := slices.BinarySearch(names, name); found {
			changed = append(changed, name)
		}
	}
	slices.Sort(changed)
	return slices.Compact(changed)
}

// DiffSince returns the instances that changed after an index, sorted by ID. It returns false if
// the change log does not reach back to the index.
func (s *Service) DiffSince(index uint64) ([]InstanceDiff, bool) {
	if !s.changes.reaches(index) {
		return nil, false
	}
	var diffs []InstanceDiff
	positions := map[string]int{}
	for _, change := range s.changes.since(index) {
		n, ok := positions[change.id]
		if !ok {
			n = len(diffs)
			positions[change.id] = n
			diffs = append(diffs, InstanceDiff{ID: change.id, New: s.Get(change.id)})
		}
		if change.old != "" {
			diffs[n].Previous = append(diffs[n].Previous, change.old.decode())
		}
	}
	slices.SortFunc(diffs, func(a, b InstanceDiff) int { return strings.Compare(a.ID, b.ID) })
	return diffs, true
}

// IndexAt returns what [Service.Index] was when the state had an index. DiffSince returns the same
// for both indexes. IndexAt returns false if the change log does not reach back to the index.
func (s *Service) IndexAt(index uint64) (uint64, bool) {
	if !s.changes.reaches(index) {
		return 0, false
	}
	for changed := range s.changes.since(0) {
		if changed <= index {
			return changed, true
		}
	}
	return s.changes.floor, true
}

func (t *Txn) setChangeLog(s *Service, log changeLog[instanceChange]) {
	t.next.log.bytes += log.bytes() - s.changes.bytes()
	s.changes = log
}

// resetChangeLog begins the change log of a service again.
func (t *Txn) resetChangeLog(s *Service, index uint64) {
	s.index = max(s.index, index)
	t.setChangeLog(s, changeLog[instanceChange]{floor: s.index})
}

// logChange adds a visible change to the change log of its service.
func (t *Txn) logChange(s *Service, id string, old record) {
	const entryBytes = 64 // without the content of the strings
	size := max(entryBytes+len(id)+len(old), minChangeBytes)

	// The ID is copied, because a substring would keep the whole registration in memory.
	change := instanceChange{id: strings.Clone(id), old: old}
	full := generationLimit{count: max(s.len/2, 1), bytes: generationBytes}
	t.setChangeLog(s, s.changes.add(s.index, change, size, full))
}

// byIndex orders services by the index of their last change.
func byIndex(a, b *Service) int { return cmp.Compare(a.index, b.index) }

// limitChangeLogs shortens the change logs if they exceed their size limit. It begins with the
// services that have not changed for the longest time. Each run has to visit all services, so it
// frees a quarter of the limit to make runs rare.
func (s *State) limitChangeLogs() {
	limit := memlimit.ChangeLogs.Bytes(s.instances)
	if s.log.bytes <= limit {
		return
	}
	target := limit - limit/4

	oldest := slices.AppendSeq(slices.Collect(s.Services()), s.Tombstones())
	oldest = slices.DeleteFunc(oldest, func(service *Service) bool { return service.changes.bytes() == 0 })
	slices.SortFunc(oldest, byIndex)

	s.services = s.services.Clone()
	s.log.tombstones = s.log.tombstones.Clone()
	for _, old := range oldest {
		short := &Service{serviceInfo: old.serviceInfo, instances: old.instances}
		for s.log.bytes > target && short.changes.bytes() > 0 {
			s.log.bytes -= short.changes.bytes()
			short.changes = short.changes.withoutOldest()
			s.log.bytes += short.changes.bytes()
		}
		switch {
		case short.changes == old.changes:
			// The service keeps its whole change log.
		case short.len > 0:
			s.services.Set(short.name, short)
		default:
			s.log.tombstones.Set(short.name, short)
		}
	}
}

// serviceChanged remembers that a service has changed.
// The log keeps more changes if there are more services.
func (l *stateLog) serviceChanged(s *Service, serviceCount int) {
	if s.index <= l.changed.floor {
		return // The service was restored, and the log begins after the restore.
	}
	full := generationLimit{count: max(serviceCount/2, minChangedServices)}
	l.changed = l.changed.add(s.index, s.name, 0, full)
}

// limitTombstones removes the older half of the tombstones if there are too many.
func (s *State) limitTombstones() {
	log := &s.log
	if log.tombstones.Len() <= maxTombstones {
		return
	}

	oldest := slices.SortedFunc(log.tombstones.ScanValues, byIndex)
	log.floor = max(log.floor, oldest[len(oldest)/2].index)
	log.tombstones = log.tombstones.Clone()
	for _, service := range oldest {
		if service.index <= log.floor {
			log.tombstones.Delete(service.name)
			log.bytes -= service.changes.bytes()
		}
	}
}

// changeLog is an immutable list of recent changes, which the versions of a state share. It has two
// generations: when the newer one is full, it replaces the older one. So adding a change takes
// constant time.
type changeLog[T any] struct {
	newer, older generation[T]
	floor        uint64 // the log has all changes after this index
}

type generation[T any] struct {
	last  *logEntry[T]
	count int
	bytes int
}

type logEntry[T any] struct {
	index    uint64
	change   T
	previous *logEntry[T] // in the same generation
}

// generationLimit says when a generation is full: when it has reached both values.
type generationLimit struct{ count, bytes int }

// add returns the log with another change. Indexes must not decrease.
func (l changeLog[T]) add(index uint64, change T, size int, full generationLimit) changeLog[T] {
	if l.newer.count >= full.count && l.newer.bytes >= full.bytes {
		if l.older.last != nil {
			l.floor = l.older.last.index
		}
		l.older = l.newer
		l.newer = generation[T]{}
	}
	l.newer.last = &logEntry[T]{index: index, change: change, previous: l.newer.last}
	l.newer.count++
	l.newer.bytes += size
	return l
}

// withoutOldest returns the log without its oldest generation. The log must not be empty.
func (l changeLog[T]) withoutOldest() changeLog[T] {
	if l.older.last == nil {
		return changeLog[T]{floor: l.newer.last.index}
	}
	return changeLog[T]{newer: l.newer, floor: l.older.last.index}
}

func (l changeLog[T]) bytes() int { return l.newer.bytes + l.older.bytes }

// reaches reports whether the log has all changes after an index.
func (l changeLog[T]) reaches(index uint64) bool { return index >= l.floor }

// since yields the changes after an index with their own indexes, the newest first.
func (l changeLog[T]) since(index uint64) iter.Seq2[uint64, T] {
	return func(yield func(uint64, T) bool) {
		for _, entry := range []*logEntry[T]{l.newer.last, l.older.last} {
			for ; entry != nil && entry.index > index; entry = entry.previous {
				if !yield(entry.index, entry.change) {
					return
				}
			}
		}
	}
}
