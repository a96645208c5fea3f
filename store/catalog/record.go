package catalog

import (
	"crypto/sha256"
	"slices"
	"strings"
	"weak"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/registry"
)

// record is an instance in the encoding of the table of instances. It needs a quarter of the memory of a decoded instance, and
// has no pointers for the garbage collector to follow. The empty record stands for no instance.
type record string

// encode returns the record of an instance and its ID. The ID is a part of the record, so it needs no memory of its own.
func encode(i *registry.Instance) (id string, r record) {
	encoded := string(codec.AppendInstance(make([]byte, 0, 512), i))
	start := strings.Index(encoded, i.ID) // The encoding contains every text as it is.
	return encoded[start : start+len(i.ID)], record(encoded)
}

// decode returns a new instance, or nil for the empty record.
func (r record) decode() *registry.Instance {
	if r == "" {
		return nil
	}
	i, err := codec.DecodeInstance([]byte(r))
	if err != nil {
		panic(err) // impossible: only encode creates records
	}
	return i
}

// hash returns the record's part of the hash of the table, like [codec.Hash.Add]. It is zero for the empty record.
func (r record) hash() codec.Hash {
	if r == "" {
		return codec.Hash{}
	}
	return sha256.Sum256(append(make([]byte, 0, 512), r...))
}

// decodedInstances holds the instances of one version of a service, sorted by ID. It is immutable.
type decodedInstances struct {
	of        *tree[record]
	records   []record
	instances []*registry.Instance
}

// decodeAll yields the instances of the service, sorted by ID.
//
// After a complete loop, the service keeps them until the next garbage collection, and its next versions decode only those
// that have changed. So a service that is read often is rarely decoded, and the others need no memory for it.
func (s *Service) decodeAll(yield func(*registry.Instance) bool) {
	var known decodedInstances
	if pointer := s.decoded.Load(); pointer != nil {
		if kept := pointer.Value(); kept != nil {
			known = *kept
		}
	}
	if known.of == s.instances {
		slices.Values(known.instances)(yield)
		return
	}
	all := &decodedInstances{s.instances, make([]record, 0, s.len), make([]*registry.Instance, 0, s.len)}
	n := 0
	for id, r := range s.instances.Scan {
		for n < len(known.instances) && known.instances[n].ID < id {
			n++
		}
		var i *registry.Instance
		if n < len(known.records) && known.records[n] == r {
			i = known.instances[n]
		} else {
			i = r.decode()
		}
		if !yield(i) {
			return
		}
		all.records, all.instances = append(all.records, r), append(all.instances, i)
	}
	s.decoded.Store(new(weak.Make(all)))
}
