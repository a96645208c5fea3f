package catalog

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"weak"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// tableHashes has the hashes of the tables in a [State].
type tableHashes struct {
	instances        codec.Hash
	services         codec.Hash
	maintenances     codec.Hash
	policies         codec.Hash
	hostMaintenances codec.Hash
}

func (h *tableHashes) sum() codec.Hash {
	sum := h.instances
	sum.AddAll(h.services)
	sum.AddAll(h.maintenances)
	sum.AddAll(h.policies)
	sum.AddAll(h.hostMaintenances)
	return sum
}

// HashChange returns what the transaction has added so far to the hashes of the tables.
func (t *Txn) HashChange() codec.Hash {
	change := t.next.hashes.sum()
	change.RemoveAll(t.base.hashes.sum())
	return change
}

// appendKey appends the key of an instance or its maintenance.
// The zero byte keeps the keys of a service together.
func appendKey(b []byte, service, id string) []byte {
	b = append(b, service...)
	b = append(b, 0)
	return append(b, id...)
}

type instanceTable struct{ *State }

// InstanceTable returns the table of instances. It has a segment for each service.
func InstanceTable(s *State) table.Content { return instanceTable{s} }

func (t instanceTable) Hash() codec.Hash { return t.hashes.instances }

func (t instanceTable) Segments() iter.Seq[table.Segment] {
	return func(yield func(table.Segment) bool) {
		var key, value []byte
		for service := range t.Services() {
			records := func(yield func(key, value []byte) bool) {
				for id, r := range service.instances.Scan {
					key = appendKey(key[:0], service.name, id)
					value = append(value[:0], r...)
					if !yield(key, value) {
						return
					}
				}
			}
			// The pointer is weak, because a Version stays in memory until the next checkpoint.
			// After a deployment, the previous versions of all instances would otherwise need as
			// much memory as the current ones.
			if !yield(table.Segment{Start: service.name, Records: records, Version: weak.Make(service)}) {
				return
			}
		}
	}
}

type serviceTable struct{ *State }

// ServiceTable returns the table of services. A record has the index and the time of the last
// change.
func ServiceTable(s *State) table.Content { return serviceTable{s} }

func (t serviceTable) Hash() codec.Hash { return t.hashes.services }

func (t serviceTable) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		var key, value []byte
		for s := range t.Services() {
			key = append(key[:0], s.name...)
			value = appendService(value[:0], s.index, s.changedAt)
			if !yield(key, value) {
				return
			}
		}
	})
}

// serviceRecordBytes is the length of what [appendService] appends: the index and the time, with 8
// bytes each.
const serviceRecordBytes = 16

func appendService(b []byte, index uint64, changedAt registry.Time) []byte {
	b = binary.BigEndian.AppendUint64(b, index)
	return binary.BigEndian.AppendUint64(b, uint64(changedAt))
}

func serviceHash(name string, index uint64, changedAt registry.Time) codec.Hash {
	b := append(make([]byte, 0, 128), "#service\x00"...)
	return sha256.Sum256(append(appendService(b, index, changedAt), name...))
}

// hashService updates the hash of the table after a service has changed.
func (t *Txn) hashService(s *Service) {
	t.next.hashes.services.RemoveAll(s.hash)
	s.hash = codec.Hash{}
	if s.len > 0 {
		s.hash = serviceHash(s.name, s.index, s.changedAt)
	}
	t.next.hashes.services.AddAll(s.hash)
}

type maintenanceTable struct{ *State }

// MaintenanceTable returns the table of retained maintenances.
func MaintenanceTable(s *State) table.Content { return maintenanceTable{s} }

func (t maintenanceTable) Hash() codec.Hash { return t.hashes.maintenances }

func (t maintenanceTable) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		for _, m := range t.retained {
			if !yield(appendKey(nil, m.Service, m.ID), codec.Append(nil, m.fields)) {
				return
			}
		}
	})
}
