package catalog

import (
	"crypto/sha256"
	"iter"
	"runtime"
	"strings"
	"sync/atomic"
	"weak"

	"github.com/musterhq/muster/internal/sortedmap"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// record is an instance in the encoding of the table of instances. It needs a quarter of the memory
// of a decoded instance, and has no pointers for the garbage collector to follow. The empty record
// stands for no instance.
type record string

// encode returns the record of an instance, which may be nil.
func encode(i *registry.Instance) record {
	if i == nil {
		return ""
	}
	return record(codec.AppendInstance(make([]byte, 0, 512), i))
}

// part returns the substring of the record that equals text, which must be a string of the
// instance. The result needs no memory of its own.
func (r record) part(text string) string {
	start := strings.Index(string(r), text) // The encoding contains every string as it is.
	return string(r[start : start+len(text)])
}

// decode returns a new instance, or nil for the empty record.
func (r record) decode() *registry.Instance {
	if r == "" {
		return nil
	}
	i, err := codec.DecodeInstance([]byte(r))
	if err != nil {
		panic(err) // impossible: records come from encode, or the loader has checked them
	}
	return i
}

// hash returns the record's part of the hash of the table, like [codec.Hash.Add].
// It is zero for the empty record.
func (r record) hash() codec.Hash {
	if r == "" {
		return codec.Hash{}
	}
	return sha256.Sum256(append(make([]byte, 0, 512), r...))
}

// Outlines is like [Service.Instances] with [codec.DecodeOutline].
// Each instance is valid only until the next one.
func (s *Service) Outlines() iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		i := new(registry.Instance)
		s.instances.Scan(func(_ string, r record) bool {
			_ = codec.DecodeOutline(string(r), i) // can't fail; see [record.decode]
			return yield(i)
		})
	}
}

// decodedInstances holds the instances of one version of a service, sorted by ID.
// Readers decode an instance when they first need it.
type decodedInstances struct {
	of    sortedmap.Map[record]
	slots []instanceSlot
}

type instanceSlot struct {
	id       string
	record   record
	instance atomic.Pointer[registry.Instance] // nil until it is decoded
}

// decodeAll yields the instances of the service, sorted by ID.
//
// The service keeps the decoded instances until the next garbage collection, and its next versions
// decode only the instances that have changed. So a service that is read often is rarely decoded,
// and a service that nobody reads needs no memory for decoded instances.
func (s *Service) decodeAll(yield func(*registry.Instance) bool) {
	decoded := s.decodedInstances()
	// The service has only a weak pointer, through which concurrent readers must find the same
	// slots.
	defer runtime.KeepAlive(decoded)
	for n := range decoded.slots {
		slot := &decoded.slots[n]
		if slot.instance.Load() == nil {
			slot.instance.CompareAndSwap(nil, slot.record.decode())
		}
		if !yield(slot.instance.Load()) {
			return
		}
	}
}

// decodedInstances returns the slots of this version of the service, with the unchanged instances
// of an earlier one.
func (s *Service) decodedInstances() *decodedInstances {
	s.decoding.Lock()
	defer s.decoding.Unlock()

	var earlier []instanceSlot
	if pointer := s.decoded.Load(); pointer != nil {
		if kept := pointer.Value(); kept != nil {
			if kept.of == s.instances {
				return kept
			}
			earlier = kept.slots
		}
	}

	decoded := &decodedInstances{of: s.instances, slots: s.newSlots(earlier)}
	s.decoded.Store(new(weak.Make(decoded)))
	return decoded
}

// newSlots returns a slot for each instance. It reuses the decoded instances of earlier slots whose
// records have not changed.
//
// The variables that its loop captures escape to the heap. As part of [Service.decodedInstances], they
// would be allocated on every read, even if the slots are cached.
func (s *Service) newSlots(earlier []instanceSlot) []instanceSlot {
	slots := make([]instanceSlot, s.len)
	n := 0
	for id, r := range s.instances.Scan {
		slot := &slots[n]
		slot.id = id
		slot.record = r
		n++

		for len(earlier) > 0 && earlier[0].id < id {
			earlier = earlier[1:]
		}
		if len(earlier) > 0 && earlier[0].record == r {
			slot.instance.Store(earlier[0].instance.Load())
		}
	}
	return slots
}
