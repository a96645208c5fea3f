package catalog

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// The maintenance of a host is copied into each instance that it covers, at the index at which it
// starts, changes or ends. So discovery, watches and the history need to know nothing about hosts.

const (
	// MaxHostMaintenances is the number of hosts that can be in maintenance at the same time.
	MaxHostMaintenances = 10_000

	// maxHostBytes is enough for a name in DNS, and for the name of a node in Consul's API.
	maxHostBytes = 256

	// hostMaintenanceBytes estimates the memory of a [HostMaintenance] without its strings.
	hostMaintenanceBytes = 128
)

// HostMaintenance records that a host is in maintenance. It covers the instances that have the host
// as their address, and those that were registered on the host through Consul's API. The host need
// not have any instance.
type HostMaintenance struct {
	Host   string // an IP address, or a name in lower case
	Reason string

	CreateIndex uint64 // at which the maintenance started
	ModifyIndex uint64 // at which it got its reason
}

// Validate returns a [registry.InvalidError] unless the state can store the host and the reason.
func (m *HostMaintenance) Validate() error {
	if !validHost(m.Host) {
		const format = "must be 1 to %d lowercase printable ASCII characters, not %+.100q"
		return &registry.InvalidError{Field: "host", Reason: fmt.Sprintf(format, maxHostBytes, m.Host)}
	}
	return registry.Maintenance{Reason: m.Reason}.Validate()
}

func validHost(host string) bool {
	if host == "" || len(host) > maxHostBytes {
		return false
	}
	unprintable := func(r rune) bool { return r < ' ' || r > '~' }
	return host == registry.FoldName(host) && !strings.ContainsFunc(host, unprintable)
}

// Maintenance returns what the covered instances show. It is not enabled if m is nil.
func (m *HostMaintenance) Maintenance() registry.Maintenance {
	if m == nil {
		return registry.Maintenance{}
	}
	return registry.Maintenance{Enabled: true, Reason: m.Reason, Host: m.Host}
}

// Matches reports whether m, which may be nil, already is what a client requests.
func (m *HostMaintenance) Matches(requested registry.Maintenance) bool {
	if m == nil {
		return !requested.Enabled
	}
	return requested.Enabled && requested.Reason == m.Reason
}

// HostMaintenance returns the maintenance of a host, or nil. Do not change the result.
func (s *State) HostMaintenance(host string) *HostMaintenance {
	m, _ := s.hostMaintenances.Get(host)
	return m
}

// HostMaintenances yields the maintenances of all hosts, sorted by host. Do not change them.
func (s *State) HostMaintenances() iter.Seq[*HostMaintenance] { return s.hostMaintenances.ScanValues }

// MaintenanceFor returns the maintenance that an instance must have. Its own maintenance comes
// first, then the maintenance of the host on which it was registered, and then the maintenance of
// its address.
func (s *State) MaintenanceFor(i *registry.Instance) registry.Maintenance {
	if i.Maintenance.Enabled && i.Maintenance.Host == "" {
		return i.Maintenance
	}
	if i.Consul != nil {
		if m := s.HostMaintenance(i.Consul.Host); m != nil {
			return m.Maintenance()
		}
	}
	return s.HostMaintenance(i.Address).Maintenance()
}

// SetHostMaintenance starts, changes or ends the maintenance of a host at an index, and updates the
// instances that it covers. No other operation may have this index. The error is a
// [registry.InvalidError] if too many hosts are in maintenance.
func (t *Txn) SetHostMaintenance(index uint64, host string, requested registry.Maintenance) error {
	old := t.next.HostMaintenance(host)
	if old.Matches(requested) {
		return nil
	}

	host = strings.Clone(host) // A substring would keep the whole log entry in memory.
	var next *HostMaintenance
	if requested.Enabled {
		next = &HostMaintenance{
			Host:        host,
			Reason:      strings.Clone(requested.Reason),
			CreateIndex: index,
			ModifyIndex: index,
		}
		if old != nil {
			next.CreateIndex = old.CreateIndex
		}
	}
	if err := t.storeHostMaintenance(host, next); err != nil {
		return err
	}
	t.SetIndex(index)
	t.next.changed = max(t.next.changed, index) // Readers see the maintenance even if it covers no instance.

	// An instance with a maintenance of its own gets the new index too, because Consul's API shows
	// both maintenances.
	at := registry.Revision{Index: index, Time: t.now}
	for _, i := range t.OnMachine(host) {
		op := operation.FollowHostMaintenance{Service: i.Service, ID: i.ID, Maintenance: t.next.MaintenanceFor(i)}
		updated, _ := op.Next(i, at) // can't fail
		t.applyChange(operation.Change{Old: i, New: updated, Op: op}, index)
	}
	return nil
}

// RestoreHostMaintenance stores a maintenance as it is, for the restore of a backup. It changes no
// instance, because the instances of the backup have their maintenance already. It fails in the
// same case as [Txn.SetHostMaintenance].
func (t *Txn) RestoreHostMaintenance(m HostMaintenance) error {
	return t.storeHostMaintenance(m.Host, &m)
}

// storeHostMaintenance replaces the record of a host. Nil deletes it.
func (t *Txn) storeHostMaintenance(host string, next *HostMaintenance) error {
	old := t.next.HostMaintenance(host)
	if old == nil && t.next.hostMaintenances.Len() >= MaxHostMaintenances {
		const format = "at most %d hosts can be in maintenance; take other hosts out of maintenance first"
		return &registry.InvalidError{Field: "host", Reason: fmt.Sprintf(format, MaxHostMaintenances)}
	}

	t.next.hostMaintenances = t.next.hostMaintenances.Clone()
	if old != nil {
		t.next.hostMaintenances.Delete(host)
		t.next.hashes.hostMaintenances.RemoveAll(old.hash())
		t.next.hostMaintenancesSize -= old.size()
	}
	if next != nil {
		t.next.hostMaintenances.Set(host, next)
		t.next.hashes.hostMaintenances.AddAll(next.hash())
		t.next.hostMaintenancesSize += next.size()
	}
	return nil
}

// OnMachine returns the instances that the maintenance of a host covers, sorted by service. It
// searches the whole registry: only a maintenance needs it, and a lookup by address would cost
// memory for each instance.
func (t *Txn) OnMachine(host string) (instances []*registry.Instance) {
	names := slices.AppendSeq(t.base.services.Keys(), maps.Keys(t.services))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name == registry.HostService {
			continue
		}
		for r := range t.current(name).instances.ScanValues {
			// The encoding contains every string as it is, so most instances need not be decoded.
			if !strings.Contains(string(r), host) {
				continue
			}
			i := r.decode()
			registeredOnHost := i.Consul != nil && i.Consul.Host == host
			if registeredOnHost || i.Address == host {
				instances = append(instances, i)
			}
		}
	}
	return instances
}

// size estimates the memory of the maintenance; see [State.Size].
func (m *HostMaintenance) size() int { return hostMaintenanceBytes + len(m.Host) + len(m.Reason) }

func (m *HostMaintenance) fields(c *codec.Coder) {
	codec.String(c, 1, "host", &m.Host)
	codec.String(c, 2, "reason", &m.Reason)
	codec.Number(c, 3, "create_index", &m.CreateIndex)
	codec.Number(c, 4, "modify_index", &m.ModifyIndex)
}

func (m *HostMaintenance) hash() codec.Hash {
	return sha256.Sum256(codec.Append([]byte("#host_maintenance\x00"), m.fields))
}

type hostMaintenanceTable struct{ *State }

// HostMaintenanceTable returns the table of the hosts in maintenance.
func HostMaintenanceTable(s *State) table.Content { return hostMaintenanceTable{s} }

func (t hostMaintenanceTable) Hash() codec.Hash { return t.hashes.hostMaintenances }

func (t hostMaintenanceTable) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		for m := range t.HostMaintenances() {
			if !yield([]byte(m.Host), codec.Append(nil, m.fields)) {
				return
			}
		}
	})
}

// AddHostMaintenance adds a record of [HostMaintenanceTable].
func (l *Loader) AddHostMaintenance(key, value []byte) error {
	const maxRecordBytes = 2 * (maxHostBytes + registry.MaxReasonBytes)
	if len(value) > maxRecordBytes {
		return fmt.Errorf("maintenance record for host %.100q is too large", key)
	}

	var m HostMaintenance
	err := codec.Decode(value, m.fields)
	if err == nil && l.Visit != nil {
		err = m.Validate()
	}
	if err != nil {
		return fmt.Errorf("maintenance record for host %.100q: %w", key, err)
	}
	if m.Host != string(key) {
		return fmt.Errorf("maintenance record for host %.100q is stored under the wrong key", m.Host)
	}
	return l.txn.RestoreHostMaintenance(m)
}
